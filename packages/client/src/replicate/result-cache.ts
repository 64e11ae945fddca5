/**
 * Caches the results of commands in a replicated object (an application-defined state machine; replicated.ts). Every
 * command has a random request id, unique to one do() call, and may have an `id`, the application's idempotency key.
 * Results by `id` deduplicate retried commands. Results by request id serve a process that was paused and skipped its
 * own command by loading a snapshot. The cache is part of the replicated state: it depends only on the order of the
 * commands.
 */

/** `text` is the result as JSON (null for undefined), or the message with which the command was rejected. */
export interface ApplyResult {
  readonly code: 'done' | 'KVD_REJECTED' | 'KVD_OVERLOADED';
  readonly text: string | null;
  /** Why the result of an applied command cannot be returned. */
  readonly problem?: string;
}

/** How long the result for a command id is kept. */
const KEEP_MS = 3_600_000;
/** The maximum number of ids kept at a time. */
const IDS_MAX = 100_000;
/** The number of most recent results that are kept, whether or not the command has an id. */
const RECENT_RESULTS_MAX = 1_024;
/**
 * A command advances the clock by at most this much, so that results do not all expire at once after a replica with a
 * wrong clock has been the leader.
 */
const CLOCK_STEP_MS_MAX = 60_000;

/**
 * The cache as snapshots store it. `ids`: the results by idempotency key (the option `id` of do()). `latest`: the most
 * recent results by request id. In the stored format, `answer` is a result and `call` is a request id.
 */
export interface ApplyResultCacheJson {
  readonly clockMs: number;
  readonly ids: readonly (readonly [id: string, atMs: number, answer: ApplyResult])[];
  readonly latest: readonly (readonly [call: string, answer: ApplyResult])[];
}

export class ApplyResultCache {
  /** The clock by which ids expire. It follows the commands' timestamps and never goes back. 0 before any command. */
  private clockMs: number;
  private readonly resultsById: Map<string, { readonly atMs: number; readonly answer: ApplyResult }>;
  private readonly recentByRequestId: Map<string, ApplyResult>;

  constructor(json: ApplyResultCacheJson = { clockMs: 0, ids: [], latest: [] }) {
    this.clockMs = json.clockMs;
    this.resultsById = new Map(json.ids.map(([id, atMs, result]) => [id, { atMs, answer: result }]));
    this.recentByRequestId = new Map(json.latest);
  }

  /** Returns the result of a command, or undefined if it is no longer cached. */
  get(requestId: string, id: string | undefined): ApplyResult | undefined {
    return (
      this.recentByRequestId.get(requestId) ??
      (id === undefined ? undefined : this.resultsById.get(id)?.answer)
    );
  }

  /**
   * Returns the cached result for the id, or else the result of `run`. `wallMs`: when the caller submitted the command.
   */
  applyOnce(requestId: string, id: string | undefined, wallMs: number, run: () => ApplyResult): ApplyResult {
    this.clockMs =
      this.clockMs === 0 ? wallMs : this.clockMs + clamp(wallMs - this.clockMs, 0, CLOCK_STEP_MS_MAX);
    // The map is in insertion order, so the oldest ids come first.
    for (const [expiredId, { atMs }] of this.resultsById) {
      if (atMs + KEEP_MS > this.clockMs) break;
      this.resultsById.delete(expiredId);
    }
    const result = id === undefined ? run() : this.applyOnceForId(id, run);
    this.recentByRequestId.set(requestId, result);
    const [oldest] = this.recentByRequestId.keys();
    if (this.recentByRequestId.size > RECENT_RESULTS_MAX && oldest !== undefined)
      this.recentByRequestId.delete(oldest);
    return result;
  }

  toJson(): ApplyResultCacheJson {
    const ids = [...this.resultsById].map(([id, { atMs, answer: result }]) => [id, atMs, result] as const);
    return { clockMs: this.clockMs, ids, latest: [...this.recentByRequestId] };
  }

  private applyOnceForId(id: string, run: () => ApplyResult): ApplyResult {
    const cached = this.resultsById.get(id)?.answer;
    if (cached !== undefined) return cached;
    // The text goes into snapshots that instances of other releases load, so it must not change.
    if (this.resultsById.size >= IDS_MAX)
      return { code: 'KVD_OVERLOADED', text: `${IDS_MAX} ids were given within an hour` };
    const result = run();
    this.resultsById.set(id, { atMs: this.clockMs, answer: result });
    return result;
  }
}

function clamp(value: number, min: number, max: number): number {
  return Math.min(Math.max(value, min), max);
}
