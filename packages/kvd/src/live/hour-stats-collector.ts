/** Collects the last hour's statistics from all replicas for GET /v1/hour: requests, disk usage and incidents. */
import type { ReplicaApi, ReplicaStatus } from '@kvd/replica';
import type { Clock } from '../time/clock.js';
import { HourStats, type HourJson, type HourRow, type HourSources, ROWS } from './hour-stats.js';
import { ScatterGather } from './scatter-gather.js';
import type { Leadership } from './step-recorder.js';
import { type PastProblem, PastProblems } from './incident-history.js';

interface PastHourSources extends HourSources {
  readonly replica: Pick<ReplicaApi, 'status' | 'tellOwner' | 'slowMs'>;
  readonly clock: Clock;
  readonly leadership: () => Leadership;
  readonly isDiskFull: () => boolean;
}

interface HourReport extends HourJson {
  readonly problems: readonly PastProblem[];
}

const TOPICS = { asked: 'hour-asked', told: 'hour-told' };
/** Each replica sends its rows to the others, so that they survive its failure. */
const ROW_TOPIC = 'hour-row';
const SAMPLE_MS = 1_000;
/** The response is cached for this long, since computing a new one costs every replica some work. */
const CACHE_MS = 2_000;
/** The diagnostics of kvctl and the console use the same threshold. */
const SLOW_DISK_MS = 200;
/** A short stall is not recorded as an incident. */
const SLOW_SAMPLES = 5;

export class PastHour {
  readonly #sources: PastHourSources;
  readonly #hour: HourStats;
  readonly #problems: PastProblems;
  readonly #others: ScatterGather<object, HourReport>;
  readonly #rowsOfOthers = new Map<number, readonly HourRow[]>();
  #sinceMs = 0;
  #cached: { readonly atMs: number; readonly answer: Promise<object> } | null = null;
  #slowSamples = 0;

  constructor(sources: PastHourSources) {
    this.#sources = sources;
    this.#hour = new HourStats(sources);
    this.#problems = new PastProblems(sources.replica.status().id, sources.nowMs());
    this.#others = new ScatterGather(sources.replica, sources.clock, TOPICS, () => this.#own);
  }

  /** Called on every tick. */
  look(dueMs: number): void {
    this.#sinceMs += dueMs;
    if (this.#sinceMs < SAMPLE_MS) return;
    this.#slowSamples = this.#sources.replica.slowMs > SLOW_DISK_MS ? this.#slowSamples + 1 : 0;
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
        hasSlowDisk: this.#slowSamples >= SLOW_SAMPLES,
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
    if (this.#cached === null || Math.abs(atMs - this.#cached.atMs) >= CACHE_MS)
      this.#cached = { atMs, answer: this.#collect() };
    return this.#cached.answer;
  }

  async #collect(): Promise<object> {
    const all = new Map(await this.#others.ask({}));
    all.set(this.#sources.replica.status().id, this.#own);
    // The rows for requests that a replica served before it died or restarted.
    const lostRows = [...this.#rowsOfOthers].flatMap(([id, rows]) =>
      rows.filter(({ at }) => at < (all.get(id)?.rows[0]?.at ?? Number.POSITIVE_INFINITY)),
    );
    return {
      lostRows,
      replicas: [...all].sort(([a], [b]) => a - b).map(([id, report]) => ({ ...report, id })),
    };
  }

  get #own(): HourReport {
    return { ...this.#hour.json, problems: this.#problems.json };
  }
}

function silentIn({ id: self, members }: ReplicaStatus): readonly number[] {
  return members.filter(({ id, connected }) => id !== self && !connected).map(({ id }) => id);
}
