/**
 * The publish/subscribe hub behind the live view of replica activity. A watcher connects to one replica. That replica
 * subscribes to the activity of the others, and keeps renewing the subscriptions, which expire after a few seconds. So
 * a replica records and sends nothing unless it has had a subscriber recently.
 */
import type { ReplicaApi, ReplicaStatus } from '@kvd/replica';
import type { Fields } from '../log/fields.js';
import type { Clock, Timer } from '../time/clock.js';
import type { WorkRecorder } from './step-recorder.js';

/** Receives the events. It must not block, and may drop what it cannot send. */
export interface LiveSink {
  tell(event: string, json: string): void;
  end(code: string, message: string): void;
}

interface LiveHubPorts {
  readonly replica: Pick<ReplicaApi, 'status' | 'tellOwner'>;
  readonly recorder: WorkRecorder;
  readonly clock: Clock;
  readonly nowMs: () => number;
  /** Returns the current contents of the `replica` event, without its leading fields. */
  readonly describe: () => Fields;
}

const STEPS_MS = 100;
const STATUS_MS = 1_000;
/** How long a replica keeps publishing its steps after one subscribe message. */
const SUBSCRIPTION_TTL_MS = 3_500;
/** A replica counts as silent when nothing has come from it for this long. */
const SILENT_MS = 2_500;
const SUBSCRIBE_TOPIC = 'watch';
/** The events that a replica publishes about itself. They are forwarded to watchers unchanged. */
const FORWARDED_TOPICS: ReadonlySet<string> = new Set(['replica', 'steps', 'elections', 'lost']);
const NEWLINE = 10;

export class LiveHub {
  readonly #ports: LiveHubPorts;
  readonly #sinks = new Set<LiveSink>();
  /** When each replica was last heard from, or first subscribed to. */
  readonly #heardMs = new Map<number, number>();
  /** The replicas that have subscribed to our activity, and when each subscription expires. */
  readonly #subscribers = new Map<number, number>();
  #stepsTimer: Timer | null = null;
  #statusTimer: Timer | null = null;
  #lastStatus = '';

  constructor(ports: LiveHubPorts) {
    this.#ports = ports;
  }

  get watchers(): number {
    return this.#sinks.size;
  }

  open(sink: LiveSink): void {
    if (this.#sinks.size === 0) this.#heardMs.clear();
    this.#sinks.add(sink);
    sink.tell('elections', this.#elections);
    this.#publishAndSubscribe();
  }

  close(sink: LiveSink): void {
    this.#sinks.delete(sink);
  }

  /** Handles a message from the daemon of another replica. */
  onOwnerMessage(from: number, topic: string, body: Uint8Array): void {
    if (topic === SUBSCRIBE_TOPIC) {
      const isNew = !this.#isWatched;
      if (!this.#subscribers.has(from))
        this.#ports.replica.tellOwner(from, 'elections', Buffer.from(this.#elections));
      this.#subscribers.set(from, this.#ports.nowMs() + SUBSCRIPTION_TTL_MS);
      if (isNew) this.#publishAndSubscribe();
      return;
    }
    // An event must be one line.
    if (!FORWARDED_TOPICS.has(topic) || this.#sinks.size === 0 || body.includes(NEWLINE)) return;
    this.#heardMs.set(from, this.#ports.nowMs());
    const json = Buffer.from(body.buffer, body.byteOffset, body.length).toString();
    for (const sink of this.#sinks) sink.tell(topic, json);
  }

  /** Called when the leader, the members or the readiness have changed. */
  onChange(): void {
    if (this.#isWatched) this.onSteps();
  }

  /** Called when the recorder has new steps. They are published in a batch shortly afterward. */
  readonly onSteps = (): void => {
    this.#stepsTimer ??= this.#ports.clock.after(STEPS_MS, () => {
      this.#stepsTimer = null;
      this.#publishSteps();
      this.#publishOwnStatus(false);
    });
  };

  stop(): void {
    this.#publishSteps();
    this.#stepsTimer?.cancel();
    this.#statusTimer?.cancel();
    this.#ports.recorder.isOn = false;
    for (const sink of this.#sinks) sink.end('KVD_UNAVAILABLE', 'this replica is stopping');
  }

  get #elections(): string {
    return JSON.stringify(this.#ports.recorder.elections);
  }

  get #isWatched(): boolean {
    return this.#sinks.size > 0 || this.#subscribers.size > 0;
  }

  /**
   * Publishes this replica's status and renews the subscriptions to the others. Repeats as long as there are watchers.
   */
  #publishAndSubscribe(): void {
    const { recorder, clock, nowMs } = this.#ports;
    this.#statusTimer?.cancel();
    this.#statusTimer = null;
    for (const [id, untilMs] of this.#subscribers) if (untilMs < nowMs()) this.#subscribers.delete(id);
    recorder.isOn = this.#isWatched;
    if (!this.#isWatched) {
      recorder.take();
      return;
    }
    this.#publishOwnStatus(true);
    if (this.#sinks.size > 0) this.#subscribeToPeers();
    this.#statusTimer = clock.after(STATUS_MS, () => this.#publishAndSubscribe());
  }

  #subscribeToPeers(): void {
    const { replica, nowMs } = this.#ports;
    const { id: self, members } = replica.status();
    for (const { id, connected } of members) {
      if (id === self) continue;
      const isSubscribed = connected && replica.tellOwner(id, SUBSCRIBE_TOPIC, new Uint8Array(0));
      const heardMs = this.#heardMs.get(id) ?? nowMs();
      this.#heardMs.set(id, heardMs);
      if (isSubscribed && nowMs() - heardMs < SILENT_MS) continue;
      const silent = JSON.stringify({ id, silent: true, status: null, load: null });
      for (const sink of this.#sinks) sink.tell('replica', silent);
    }
  }

  #publishSteps(): void {
    const { steps, lost } = this.#ports.recorder.take();
    if (steps.length > 0) this.#publish('steps', JSON.stringify(steps));
    if (lost > 0)
      this.#publish('lost', JSON.stringify({ replica: this.#ports.replica.status().id, count: lost }));
  }

  /** @param always publish even if nothing important has changed since the last time */
  #publishOwnStatus(always: boolean): void {
    const status = this.#ports.replica.status();
    const important = importantOf(status);
    if (!always && important === this.#lastStatus) return;
    this.#lastStatus = important;
    this.#publish('replica', JSON.stringify({ id: status.id, silent: false, ...this.#ports.describe() }));
  }

  #publish(event: string, json: string): void {
    const { replica } = this.#ports;
    for (const sink of this.#sinks) sink.tell(event, json);
    if (this.#subscribers.size === 0) return;
    const body = Buffer.from(json);
    for (const id of this.#subscribers.keys()) replica.tellOwner(id, event, body);
  }
}

/** The fields whose changes are published immediately. All others are published once a second. */
function importantOf({
  role,
  reason,
  leader,
  ready,
  down,
  members,
  configurationSlot,
}: ReplicaStatus): string {
  const connected = members.map((member) => member.connected);
  return JSON.stringify([role, reason, leader, ready, down, connected, configurationSlot]);
}
