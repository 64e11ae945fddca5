/**
 * The publish/subscribe hub behind the live view of replica activity. A watcher (a client of GET /v1/live, such as the
 * web console) connects to one replica. That replica subscribes to the activity of the others, and keeps renewing the
 * subscriptions, which expire after a few seconds. So a replica records and sends nothing unless it has had a
 * subscriber recently.
 *
 * A replica publishes four events: `replica` (its status and load), `steps` (protocol events such as a proposal or a
 * vote), `elections` (the steps of its latest elections) and `lost` (how many steps it left out). Replicas exchange
 * them with `sendToHost`, a best-effort message to another replica's process, outside of Paxos.
 */
import type { ReplicaApi, ReplicaStatus } from '@kvd/store-service';
import type { Clock, Timer } from '@kvd/host';
import type { Fields } from '../logging/fields.js';
import type { StepRecorder } from './step-recorder.js';

/** The connection of one watcher. It must not block, and may drop events that it cannot send. */
export interface LiveSink {
  send(event: string, json: string): void;
  end(code: string, message: string): void;
}

interface LiveHubPorts {
  readonly replica: Pick<ReplicaApi, 'status' | 'sendToHost'>;
  readonly recorder: StepRecorder;
  readonly clock: Clock;
  readonly nowMs: () => number;
  /** Returns the fields of this replica's `replica` event, except for `id` and `silent`, which the hub adds. */
  readonly describe: () => Fields;
}

/** How long new steps are collected before they are published as one batch. */
const STEP_BATCH_MS = 100;
/** The interval for publishing the status and renewing the subscriptions. */
const STATUS_INTERVAL_MS = 1_000;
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
  readonly #watcherSinks = new Set<LiveSink>();
  /** When each replica was last heard from, or first subscribed to. */
  readonly #lastSeenMs = new Map<number, number>();
  /** The replicas that have subscribed to our activity, and when each subscription expires. */
  readonly #peerSubscriptions = new Map<number, number>();
  #stepsTimer: Timer | null = null;
  #statusTimer: Timer | null = null;
  /** statusDigestOf() of the status that was published last. */
  #lastStatusDigest = '';

  constructor(ports: LiveHubPorts) {
    this.#ports = ports;
  }

  get watchers(): number {
    return this.#watcherSinks.size;
  }

  addSink(sink: LiveSink): void {
    if (this.#watcherSinks.size === 0) this.#lastSeenMs.clear();
    this.#watcherSinks.add(sink);
    sink.send('elections', this.#electionsJson);
    this.#publishAndSubscribe();
  }

  removeSink(sink: LiveSink): void {
    this.#watcherSinks.delete(sink);
  }

  /** Handles a message from the daemon of another replica. */
  onHostMessage(from: number, topic: string, body: Uint8Array): void {
    if (topic === SUBSCRIBE_TOPIC) {
      const wasUnwatched = !this.#isWatched;
      if (!this.#peerSubscriptions.has(from))
        this.#ports.replica.sendToHost(from, 'elections', Buffer.from(this.#electionsJson));
      this.#peerSubscriptions.set(from, this.#ports.nowMs() + SUBSCRIPTION_TTL_MS);
      // Nobody was watching until now, so the periodic publishing has to be started.
      if (wasUnwatched) this.#publishAndSubscribe();
      return;
    }
    // Pass a peer's event on to our watchers. Their stream is line-based, so an event with a newline is dropped.
    if (!FORWARDED_TOPICS.has(topic) || this.#watcherSinks.size === 0 || body.includes(NEWLINE)) return;
    this.#lastSeenMs.set(from, this.#ports.nowMs());
    const json = Buffer.from(body.buffer, body.byteOffset, body.length).toString();
    for (const sink of this.#watcherSinks) sink.send(topic, json);
  }

  /** Called when the leader, the members or the readiness have changed. */
  onChange(): void {
    if (this.#isWatched) this.onSteps();
  }

  /** Called when the recorder has new steps. They are published in a batch shortly afterward. */
  readonly onSteps = (): void => {
    this.#stepsTimer ??= this.#ports.clock.after(STEP_BATCH_MS, () => {
      this.#stepsTimer = null;
      this.#publishSteps();
      this.#publishOwnStatus(false);
    });
  };

  stop(): void {
    this.#publishSteps();
    this.#stepsTimer?.cancel();
    this.#statusTimer?.cancel();
    this.#ports.recorder.isRecording = false;
    for (const sink of this.#watcherSinks) sink.end('KVD_UNAVAILABLE', 'this replica is stopping');
  }

  get #electionsJson(): string {
    return JSON.stringify(this.#ports.recorder.elections);
  }

  /** Whether a watcher is connected here, or another replica has subscribed for its watchers. */
  get #isWatched(): boolean {
    return this.#watcherSinks.size > 0 || this.#peerSubscriptions.size > 0;
  }

  /**
   * Publishes this replica's status and renews the subscriptions to the others. Repeats as long as there are watchers.
   */
  #publishAndSubscribe(): void {
    const { recorder, clock, nowMs } = this.#ports;
    this.#statusTimer?.cancel();
    this.#statusTimer = null;
    for (const [id, expiresAtMs] of this.#peerSubscriptions)
      if (expiresAtMs < nowMs()) this.#peerSubscriptions.delete(id);
    recorder.isRecording = this.#isWatched;
    if (!this.#isWatched) {
      // Discard the steps that nobody will receive.
      recorder.drain();
      return;
    }
    this.#publishOwnStatus(true);
    if (this.#watcherSinks.size > 0) this.#subscribeToPeers();
    this.#statusTimer = clock.after(STATUS_INTERVAL_MS, () => this.#publishAndSubscribe());
  }

  #subscribeToPeers(): void {
    const { replica, nowMs } = this.#ports;
    const { id: self, members } = replica.status();
    for (const { id, connected } of members) {
      if (id === self) continue;
      const isSubscribed = connected && replica.sendToHost(id, SUBSCRIBE_TOPIC, new Uint8Array(0));
      const lastSeenMs = this.#lastSeenMs.get(id) ?? nowMs();
      this.#lastSeenMs.set(id, lastSeenMs);
      if (isSubscribed && nowMs() - lastSeenMs < SILENT_MS) continue;
      // Tell the watchers that this peer is unreachable, or has sent nothing for SILENT_MS.
      const silentEvent = JSON.stringify({ id, silent: true, status: null, load: null });
      for (const sink of this.#watcherSinks) sink.send('replica', silentEvent);
    }
  }

  #publishSteps(): void {
    const { steps, lost } = this.#ports.recorder.drain();
    if (steps.length > 0) this.#publish('steps', JSON.stringify(steps));
    if (lost > 0)
      this.#publish('lost', JSON.stringify({ replica: this.#ports.replica.status().id, count: lost }));
  }

  /** @param force publish even if nothing important has changed since the last time */
  #publishOwnStatus(force: boolean): void {
    const status = this.#ports.replica.status();
    const digest = statusDigestOf(status);
    if (!force && digest === this.#lastStatusDigest) return;
    this.#lastStatusDigest = digest;
    this.#publish('replica', JSON.stringify({ id: status.id, silent: false, ...this.#ports.describe() }));
  }

  #publish(event: string, json: string): void {
    const { replica } = this.#ports;
    for (const sink of this.#watcherSinks) sink.send(event, json);
    if (this.#peerSubscriptions.size === 0) return;
    const body = Buffer.from(json);
    for (const id of this.#peerSubscriptions.keys()) replica.sendToHost(id, event, body);
  }
}

/**
 * Serializes the status fields whose changes are published right away, for comparison with the last published status.
 * Changes of other fields are published once a second.
 */
function statusDigestOf({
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
