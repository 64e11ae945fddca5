/** Collects the last hour's statistics from all replicas for GET /v1/hour: requests, disk usage and incidents. */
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
/** Each replica sends its rows to the others, so that they survive its failure. */
const ROW_TOPIC = 'hour-row';
const LOOK_MS = 1_000;
/** The response is cached for this long, since computing a new one costs every replica some work. */
const FRESH_MS = 2_000;
/** The diagnostics of kvctl and the console use the same threshold. */
const SLOW_DISK_MS = 200;
/** A short stall is not recorded as an incident. */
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

  /** Called on every tick. */
  look(dueMs: number): void {
    this.#sinceMs += dueMs;
    if (this.#sinceMs < LOOK_MS) return;
    this.#slowLooks = this.#sources.replica.slowMs > SLOW_DISK_MS ? this.#slowLooks + 1 : 0;
    this.onChange();
  }

  /**
   * Takes a sample now instead of waiting for the interval. Also called when the leader changes, since most clusters
   * elect a new one within a second.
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

  /** The response of GET /v1/hour. Replicas that do not respond in time are omitted. */
  json(): Promise<object> {
    const atMs = this.#sources.nowMs();
    if (this.#told === null || Math.abs(atMs - this.#told.atMs) >= FRESH_MS)
      this.#told = { atMs, answer: this.#ask() };
    return this.#told.answer;
  }

  async #ask(): Promise<object> {
    const all = new Map(await this.#others.ask({}));
    all.set(this.#sources.replica.status().id, this.#own);
    // The rows for requests that a replica served before it died or restarted.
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

// The incident history as this replica observed it, for diagnosis after the fact.

export interface PastProblem {
  /** `new-leader`: leadership was transferred from one replica to another without an outage. */
  readonly what: 'no-leader' | 'new-leader' | 'silent' | 'full-disk' | 'slow-disk' | 'started';
  /** The affected replica, or 0 for the whole cluster. */
  readonly replica: number;
  readonly at: number;
  /** When it ended, or null if it is ongoing. */
  until: number | null;
  /** The leader afterward, and why it campaigned, if this replica knows. */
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
/** A problem that recurs within this time counts as the same incident. */
const PAUSE_MS = 5_000;
/** A grace period after startup, during which the replica has not yet connected to the others. */
const START_MS = 5_000;

export class PastProblems {
  #all: PastProblem[] = [];
  readonly #self: number;
  readonly #startedMs: number;
  /** The leader at the last sample, or 0 if none was known. */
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
