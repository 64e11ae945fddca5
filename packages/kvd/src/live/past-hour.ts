/** Tells what all replicas remember of the last hour: their requests, their disks, and what went wrong. */
import type { ReplicaApi, ReplicaStatus } from '@kvd/replica';
import type { Clock } from '../clock.js';
import { Hour, type HourJson, type HourRow, type HourSources, ROWS } from '../metrics/hour.js';
import { Inquiry } from './inquiry.js';
import type { Leadership } from './work-recorder.js';

interface PastHourSources extends HourSources {
  readonly replica: Pick<ReplicaApi, 'status' | 'tellOwner' | 'slowMs'>;
  readonly clock: Clock;
  readonly leadership: () => Leadership;
  readonly isDiskFull: () => boolean;
}

interface Told extends HourJson {
  readonly problems: readonly PastProblem[];
}

const TOPICS = { asked: 'hour-asked', told: 'hour-told' };
/** Each replica tells the others its rows, so that they outlive it. */
const ROW_TOPIC = 'hour-row';
const LOOK_MS = 1_000;
/** For this long everybody gets the same answer, since each new one costs all replicas some work. */
const FRESH_MS = 2_000;
/** The findings of kvctl and the console use the same limit. */
const SLOW_DISK_MS = 200;
/** A short stall is no problem to remember. */
const SLOW_LOOKS = 5;

export class PastHour {
  readonly #sources: PastHourSources;
  readonly #hour: Hour;
  readonly #problems: PastProblems;
  readonly #others: Inquiry<object, Told>;
  readonly #rowsOfOthers = new Map<number, readonly HourRow[]>();
  #sinceMs = 0;
  #told: { readonly atMs: number; readonly answer: Promise<object> } | null = null;
  #slowLooks = 0;

  constructor(sources: PastHourSources) {
    this.#sources = sources;
    this.#hour = new Hour(sources);
    this.#problems = new PastProblems(sources.replica.status().id, sources.nowMs());
    this.#others = new Inquiry(sources.replica, sources.clock, TOPICS, () => this.#own);
  }

  /** Called with every tick. */
  look(dueMs: number): void {
    this.#sinceMs += dueMs;
    if (this.#sinceMs < LOOK_MS) return;
    this.#slowLooks = this.#sources.replica.slowMs > SLOW_DISK_MS ? this.#slowLooks + 1 : 0;
    this.onChange();
  }

  /**
   * Looks at once instead of after the pause. Also called when the leader has changed, since most clusters
   * have a new one within a second.
   */
  onChange(): void {
    this.#sinceMs = 0;
    const { replica, isDiskFull, nowMs, leadership } = this.#sources;
    const status = replica.status();
    this.#problems.look(
      {
        leader: status.leader,
        why: leadership().why,
        silent: silentIn(status),
        hasFullDisk: isDiskFull(),
        hasSlowDisk: this.#slowLooks >= SLOW_LOOKS,
      },
      nowMs(),
    );
    const row = this.#hour.look() ? this.#hour.json.rows.at(-1) : undefined;
    if (row === undefined || row.changes + row.reads === 0) return;
    for (const { id, connected } of status.members)
      if (connected && id !== status.id) replica.tellOwner(id, ROW_TOPIC, Buffer.from(JSON.stringify(row)));
  }

  onOwnerMessage(from: number, topic: string, body: Uint8Array): void {
    if (topic !== ROW_TOPIC) return this.#others.onOwnerMessage(from, topic, body);
    const row = JSON.parse(Buffer.from(body).toString()) as HourRow;
    this.#rowsOfOthers.set(from, [...(this.#rowsOfOthers.get(from) ?? []), row].slice(-ROWS));
  }

  /** The answer of GET /v1/hour. Replicas that do not answer soon are missing. */
  json(): Promise<object> {
    const atMs = this.#sources.nowMs();
    if (this.#told === null || Math.abs(atMs - this.#told.atMs) >= FRESH_MS)
      this.#told = { atMs, answer: this.#ask() };
    return this.#told.answer;
  }

  async #ask(): Promise<object> {
    const all = new Map(await this.#others.ask({}));
    all.set(this.#sources.replica.status().id, this.#own);
    // What a replica answered before it died or was started again.
    const lostRows = [...this.#rowsOfOthers].flatMap(([id, rows]) =>
      rows.filter(({ at }) => at < (all.get(id)?.rows[0]?.at ?? Number.POSITIVE_INFINITY)),
    );
    return { lostRows, replicas: [...all].sort(([a], [b]) => a - b).map(([id, told]) => ({ ...told, id })) };
  }

  get #own(): Told {
    return { ...this.#hour.json, problems: this.#problems.json };
  }
}

function silentIn({ id: self, members }: ReplicaStatus): readonly number[] {
  return members.filter(({ id, connected }) => id !== self && !connected).map(({ id }) => id);
}

// Remembers what went wrong, as this replica saw it, for those who come after the event.

export interface PastProblem {
  /** `new-leader`: one replica handed over to another, and nobody had to wait. */
  readonly what: 'no-leader' | 'new-leader' | 'silent' | 'full-disk' | 'slow-disk' | 'started';
  /** Which replica it is about; 0: the cluster. */
  readonly replica: number;
  readonly at: number;
  /** When it ended; null: it goes on. */
  until: number | null;
  /** Who led afterwards, and why it stood for election, if this replica knows. */
  leader?: number;
  why?: string;
}

/** The problems at this moment. */
export interface Plight {
  readonly leader: number;
  readonly why: string;
  readonly silent: readonly number[];
  readonly hasFullDisk: boolean;
  readonly hasSlowDisk: boolean;
}

const KEPT = 200;
/** A problem that comes back within this time counts as the same one. */
const PAUSE_MS = 5_000;
/** A replica that has just started has not found the others yet. */
const START_MS = 5_000;

export class PastProblems {
  #all: PastProblem[] = [];
  readonly #self: number;
  readonly #startedMs: number;
  /** 0: none was known at the last look. */
  #leader = 0;

  constructor(self: number, startedMs: number) {
    this.#self = self;
    this.#startedMs = startedMs;
    this.#all.push({ what: 'started', replica: self, at: startedMs, until: startedMs });
  }

  get json(): readonly PastProblem[] {
    return this.#all;
  }

  look(plight: Plight, nowMs: number): void {
    if (nowMs - this.#startedMs < START_MS) return;
    const { leader, why } = plight;
    if (leader !== 0 && this.#leader !== 0 && leader !== this.#leader)
      this.#add({ what: 'new-leader', replica: leader, at: nowMs, until: nowMs, why });
    this.#leader = leader;
    const open = [
      ...(plight.leader === 0 ? [['no-leader', 0] as const] : []),
      ...plight.silent.map((id) => ['silent', id] as const),
      ...(plight.hasFullDisk ? [['full-disk', this.#self] as const] : []),
      ...(plight.hasSlowDisk ? [['slow-disk', this.#self] as const] : []),
    ];
    for (const [what, replica] of open) {
      const known = this.#all.findLast((each) => each.what === what && each.replica === replica);
      if (
        known !== undefined &&
        (known.until === null || (what !== 'no-leader' && nowMs - known.until < PAUSE_MS))
      )
        known.until = null;
      else this.#add({ what, replica, at: nowMs, until: null });
    }
    for (const problem of this.#all) {
      if (problem.until !== null) continue;
      if (open.some(([what, replica]) => what === problem.what && replica === problem.replica)) continue;
      problem.until = nowMs;
      if (problem.what === 'no-leader') {
        problem.leader = leader;
        problem.why = why;
      }
    }
  }

  #add(problem: PastProblem): void {
    this.#all = [...this.#all.slice(1 - KEPT), problem];
  }
}
