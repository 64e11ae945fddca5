/** Collects the last hour's statistics from all replicas for GET /v1/hour: requests, disk usage and incidents. */
import type { ReplicaApi, ReplicaStatus } from '@kvd/replica';
import type { Clock } from '../time/clock.js';
import { HourStats, type HourJson, type HourRow, type HourSources, ROWS_PER_HOUR } from './hour-stats.js';
import { ScatterGather } from './scatter-gather.js';
import type { Leadership } from './step-recorder.js';
import { type Incident, IncidentHistory } from './incident-history.js';

interface HourStatsCollectorSources extends HourSources {
  readonly replica: Pick<ReplicaApi, 'status' | 'sendToHost' | 'slowMs'>;
  readonly clock: Clock;
  readonly leadership: () => Leadership;
  readonly isDiskFull: () => boolean;
}

interface HourReport extends HourJson {
  /** The replica's incident history. */
  readonly problems: readonly Incident[];
}

/** The topic names are part of the protocol between replicas. */
const TOPICS = { request: 'hour-asked', response: 'hour-told' };
/** Each replica sends its rows to the others, so that they survive its failure. */
const ROW_TOPIC = 'hour-row';
const SAMPLE_MS = 1_000;
/** The response is cached for this long, since computing a new one costs every replica some work. */
const CACHE_MS = 2_000;
/** The diagnostics of kvctl and the console use the same threshold. */
const SLOW_DISK_MS = 200;
/** A disk must be slow for this many consecutive samples, so that a short stall is not recorded as an incident. */
const SLOW_SAMPLES = 5;

export class HourStatsCollector {
  readonly #sources: HourStatsCollectorSources;
  readonly #stats: HourStats;
  readonly #incidents: IncidentHistory;
  readonly #scatterGather: ScatterGather<object, HourReport>;
  readonly #peerRows = new Map<number, readonly HourRow[]>();
  #sinceMs = 0;
  #cached: { readonly atMs: number; readonly response: Promise<object> } | null = null;
  #slowSamples = 0;

  constructor(sources: HourStatsCollectorSources) {
    this.#sources = sources;
    this.#stats = new HourStats(sources);
    this.#incidents = new IncidentHistory(sources.replica.status().id, sources.nowMs());
    this.#scatterGather = new ScatterGather(sources.replica, sources.clock, TOPICS, () => this.#ownReport);
  }

  /** Called on every tick. */
  sample(intervalMs: number): void {
    this.#sinceMs += intervalMs;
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
    this.#incidents.sample(
      {
        leader: status.leader,
        why: leadership().why,
        disconnected: disconnectedMembersOf(status),
        hasFullDisk: isDiskFull(),
        hasSlowDisk: this.#slowSamples >= SLOW_SAMPLES,
      },
      nowMs(),
    );
    const row = this.#stats.sample() ? this.#stats.json.rows.at(-1) : undefined;
    if (row === undefined || row.changes + row.reads === 0) return;
    for (const { id, connected } of status.members)
      if (connected && id !== status.id) replica.sendToHost(id, ROW_TOPIC, Buffer.from(JSON.stringify(row)));
  }

  /** Handles a message from the daemon of another replica. */
  onHostMessage(from: number, topic: string, body: Uint8Array): void {
    if (topic !== ROW_TOPIC) return this.#scatterGather.onHostMessage(from, topic, body);
    const row = JSON.parse(Buffer.from(body).toString()) as HourRow;
    this.#peerRows.set(from, [...(this.#peerRows.get(from) ?? []), row].slice(-ROWS_PER_HOUR));
  }

  /** The response of GET /v1/hour. Replicas that do not respond in time are omitted. */
  json(): Promise<object> {
    const atMs = this.#sources.nowMs();
    if (this.#cached === null || Math.abs(atMs - this.#cached.atMs) >= CACHE_MS)
      this.#cached = { atMs, response: this.#collect() };
    return this.#cached.response;
  }

  async #collect(): Promise<object> {
    const all = new Map(await this.#scatterGather.query({}));
    all.set(this.#sources.replica.status().id, this.#ownReport);
    // The rows for requests that a replica served before it died or restarted.
    const lostRows = [...this.#peerRows].flatMap(([id, rows]) =>
      rows.filter(({ at }) => at < (all.get(id)?.rows[0]?.at ?? Number.POSITIVE_INFINITY)),
    );
    return {
      lostRows,
      replicas: [...all].sort(([a], [b]) => a - b).map(([id, report]) => ({ ...report, id })),
    };
  }

  get #ownReport(): HourReport {
    return { ...this.#stats.json, problems: this.#incidents.json };
  }
}

function disconnectedMembersOf({ id: self, members }: ReplicaStatus): readonly number[] {
  return members.filter(({ id, connected }) => id !== self && !connected).map(({ id }) => id);
}
