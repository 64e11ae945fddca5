/**
 * Builds the response of GET /v1/hour, which the web console charts. Each replica samples its own requests, disk usage
 * and incidents (such as a time without a leader). The replica that gets the HTTP request asks the others for their
 * samples. A row holds one replica's request counts and latencies for 15 seconds. Replicas exchange this data with
 * `sendToHost`, a best-effort message to another replica's process, outside of Paxos.
 */
import type { ReplicaApi, ReplicaStatus } from '@kvd/store-service';
import type { Clock } from '@kvd/host';
import { HourStats, type HourJson, type HourRow, type HourSources, ROWS_PER_HOUR } from './hour-stats.js';
import { ScatterGather } from './scatter-gather.js';
import type { KnownLeader } from './step-recorder.js';
import { type Incident, IncidentHistory } from './incident-history.js';

interface HourStatsCollectorSources extends HourSources {
  readonly replica: Pick<ReplicaApi, 'status' | 'sendToHost' | 'slowMs'>;
  readonly clock: Clock;
  /** The current leader, and why it started its election. */
  readonly leadership: () => KnownLeader;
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
/**
 * The disk counts as slow while `slowMs`, the latency of log writes and event loop stalls, is above this. The
 * diagnostics of kvctl and the console use the same threshold.
 */
const SLOW_DISK_MS = 200;
/** A disk must be slow for this many consecutive samples, so that a short stall is not recorded as an incident. */
const SLOW_SAMPLES = 5;

export class HourStatsCollector {
  readonly #sources: HourStatsCollectorSources;
  readonly #stats: HourStats;
  readonly #incidents: IncidentHistory;
  /** Sends a query to the other replicas, and collects their reports. */
  readonly #scatterGather: ScatterGather<object, HourReport>;
  /** Copies of the rows that the other replicas have sent, by replica id. */
  readonly #peerRows = new Map<number, readonly HourRow[]>();
  #msSinceSample = 0;
  #cachedResponse: { readonly atMs: number; readonly response: Promise<object> } | null = null;
  #consecutiveSlowSamples = 0;

  constructor(sources: HourStatsCollectorSources) {
    this.#sources = sources;
    this.#stats = new HourStats(sources);
    this.#incidents = new IncidentHistory(sources.replica.status().id, sources.nowMs());
    this.#scatterGather = new ScatterGather(sources.replica, sources.clock, TOPICS, () => this.#ownReport);
  }

  /** Called on every tick. */
  sample(intervalMs: number): void {
    this.#msSinceSample += intervalMs;
    if (this.#msSinceSample < SAMPLE_MS) return;
    this.#consecutiveSlowSamples =
      this.#sources.replica.slowMs > SLOW_DISK_MS ? this.#consecutiveSlowSamples + 1 : 0;
    this.onChange();
  }

  /**
   * Takes a sample now instead of waiting for the interval. Also called when the leader changes, because most elections
   * take less than SAMPLE_MS and would otherwise be missed.
   */
  onChange(): void {
    this.#msSinceSample = 0;
    const { replica, isDiskFull, nowMs, leadership } = this.#sources;
    const status = replica.status();
    this.#incidents.sample(
      {
        leader: status.leader,
        why: leadership().why,
        disconnected: disconnectedMembersOf(status),
        hasFullDisk: isDiskFull(),
        hasSlowDisk: this.#consecutiveSlowSamples >= SLOW_SAMPLES,
      },
      nowMs(),
    );
    const hasCompletedRow = this.#stats.sample();
    // Send a completed row to the peers, unless it counts no writes (`changes`) and no reads.
    const row = hasCompletedRow ? this.#stats.json.rows.at(-1) : undefined;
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
    if (this.#cachedResponse === null || Math.abs(atMs - this.#cachedResponse.atMs) >= CACHE_MS)
      this.#cachedResponse = { atMs, response: this.#collect() };
    return this.#cachedResponse.response;
  }

  async #collect(): Promise<object> {
    const reportById = new Map(await this.#scatterGather.query({}));
    reportById.set(this.#sources.replica.status().id, this.#ownReport);
    // A replica that died or restarted has lost its rows. Use our copies of the rows that are older than the first row
    // it reports now, or all copies if it reports none.
    const lostRows = [...this.#peerRows].flatMap(([id, rows]) =>
      rows.filter(({ at }) => at < (reportById.get(id)?.rows[0]?.at ?? Number.POSITIVE_INFINITY)),
    );
    return {
      lostRows,
      replicas: [...reportById].sort(([a], [b]) => a - b).map(([id, report]) => ({ ...report, id })),
    };
  }

  get #ownReport(): HourReport {
    return { ...this.#stats.json, problems: this.#incidents.json };
  }
}

function disconnectedMembersOf({ id: self, members }: ReplicaStatus): readonly number[] {
  return members.filter(({ id, connected }) => id !== self && !connected).map(({ id }) => id);
}
