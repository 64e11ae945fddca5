/**
 * Lets people watch the replicas at work. A watcher asks one replica. That one asks the others, every few
 * seconds, to tell it of their work for the next seconds. So a replica records and sends nothing unless it was
 * asked lately.
 */
import type { ReplicaApi, ReplicaStatus } from '@kvd/replica';
import type { Fields } from '../basics.js';
import type { Clock, Timer } from '../clock.js';
import type { WorkRecorder } from './work-recorder.js';

/** Takes the events. It must not block, and may drop what it cannot send. */
export interface LiveSink {
  tell(event: string, json: string): void;
  end(code: string, message: string): void;
}

interface LiveMeans {
  readonly replica: Pick<ReplicaApi, 'status' | 'tellOwner'>;
  readonly recorder: WorkRecorder;
  readonly clock: Clock;
  readonly nowMs: () => number;
  /** The event `replica` without its first fields, as of now. */
  readonly describe: () => Fields;
}

const STEPS_MS = 100;
const STATUS_MS = 1_000;
/** Time for which a replica tells its steps after it was asked once. */
const ASKED_MS = 3_500;
/** A replica counts as silent when nothing has come from it for this long. */
const SILENT_MS = 2_500;
const ASK = 'watch';
/** The events that a replica tells of itself. They go to watchers unchanged. */
const TOLD: ReadonlySet<string> = new Set(['replica', 'steps', 'elections', 'lost']);
const NEWLINE = 10;

export class LiveHub {
  readonly #means: LiveMeans;
  readonly #sinks = new Set<LiveSink>();
  /** When each replica was last heard, or first asked. */
  readonly #heardMs = new Map<number, number>();
  /** The replicas that want to know of our work, and until when. */
  readonly #askers = new Map<number, number>();
  #stepsTimer: Timer | null = null;
  #statusTimer: Timer | null = null;
  #lastStatus = '';

  constructor(means: LiveMeans) {
    this.#means = means;
  }

  get watchers(): number {
    return this.#sinks.size;
  }

  open(sink: LiveSink): void {
    if (this.#sinks.size === 0) this.#heardMs.clear();
    this.#sinks.add(sink);
    sink.tell('elections', this.#elections);
    this.#tellAll();
  }

  close(sink: LiveSink): void {
    this.#sinks.delete(sink);
  }

  /** Called when a message came from the daemon of another replica. */
  onOwnerMessage(from: number, topic: string, body: Uint8Array): void {
    if (topic === ASK) {
      const isNew = !this.#isWatched;
      if (!this.#askers.has(from))
        this.#means.replica.tellOwner(from, 'elections', Buffer.from(this.#elections));
      this.#askers.set(from, this.#means.nowMs() + ASKED_MS);
      if (isNew) this.#tellAll();
      return;
    }
    // An event must be one line.
    if (!TOLD.has(topic) || this.#sinks.size === 0 || body.includes(NEWLINE)) return;
    this.#heardMs.set(from, this.#means.nowMs());
    const json = Buffer.from(body.buffer, body.byteOffset, body.length).toString();
    for (const sink of this.#sinks) sink.tell(topic, json);
  }

  /** Called when the leader, the members or the readiness have changed. */
  onChange(): void {
    if (this.#isWatched) this.onSteps();
  }

  /** Called when the recorder has steps. They are told together a little later. */
  readonly onSteps = (): void => {
    this.#stepsTimer ??= this.#means.clock.after(STEPS_MS, () => {
      this.#stepsTimer = null;
      this.#tellSteps();
      this.#tellOwnStatus(false);
    });
  };

  stop(): void {
    this.#tellSteps();
    this.#stepsTimer?.cancel();
    this.#statusTimer?.cancel();
    this.#means.recorder.isOn = false;
    for (const sink of this.#sinks) sink.end('KVD_UNAVAILABLE', 'this replica is stopping');
  }

  get #elections(): string {
    return JSON.stringify(this.#means.recorder.elections);
  }

  get #isWatched(): boolean {
    return this.#sinks.size > 0 || this.#askers.size > 0;
  }

  /** Tells the state of this replica, and asks the others for theirs, as long as anybody watches. */
  #tellAll(): void {
    const { recorder, clock, nowMs } = this.#means;
    this.#statusTimer?.cancel();
    this.#statusTimer = null;
    for (const [id, untilMs] of this.#askers) if (untilMs < nowMs()) this.#askers.delete(id);
    recorder.isOn = this.#isWatched;
    if (!this.#isWatched) {
      recorder.take();
      return;
    }
    this.#tellOwnStatus(true);
    if (this.#sinks.size > 0) this.#askOthers();
    this.#statusTimer = clock.after(STATUS_MS, () => this.#tellAll());
  }

  #askOthers(): void {
    const { replica, nowMs } = this.#means;
    const { id: self, members } = replica.status();
    for (const { id, connected } of members) {
      if (id === self) continue;
      const isAsked = connected && replica.tellOwner(id, ASK, new Uint8Array(0));
      const heardMs = this.#heardMs.get(id) ?? nowMs();
      this.#heardMs.set(id, heardMs);
      if (isAsked && nowMs() - heardMs < SILENT_MS) continue;
      const silent = JSON.stringify({ id, silent: true, status: null, load: null });
      for (const sink of this.#sinks) sink.tell('replica', silent);
    }
  }

  #tellSteps(): void {
    const { steps, lost } = this.#means.recorder.take();
    if (steps.length > 0) this.#tell('steps', JSON.stringify(steps));
    if (lost > 0)
      this.#tell('lost', JSON.stringify({ replica: this.#means.replica.status().id, count: lost }));
  }

  /** @param always tell it even if nothing important has changed since the last time */
  #tellOwnStatus(always: boolean): void {
    const status = this.#means.replica.status();
    const important = importantOf(status);
    if (!always && important === this.#lastStatus) return;
    this.#lastStatus = important;
    this.#tell('replica', JSON.stringify({ id: status.id, silent: false, ...this.#means.describe() }));
  }

  #tell(event: string, json: string): void {
    const { replica } = this.#means;
    for (const sink of this.#sinks) sink.tell(event, json);
    if (this.#askers.size === 0) return;
    const body = Buffer.from(json);
    for (const id of this.#askers.keys()) replica.tellOwner(id, event, body);
  }
}

/** The fields whose change is told at once. All others are told once a second. */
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
