/**
 * Caches the results of commands in a replicated object (an application-defined state machine; replicated.ts). The
 * cache is part of the replicated state: it depends only on the order of the commands. It has two indexes:
 *
 * - By idempotency key, which the application may pass as the option `id` of do(). A command with a known key is a
 *   retry, and gets the cached result instead of running again. A different command with that key is refused.
 * - By request id, which is random and unique to one do() call. A process that was paused may catch up by loading a
 *   snapshot that already includes its own command. It then finds the command's result here.
 */

/** `text` is the result as JSON (null for undefined), or the message with which the command was rejected. */
export interface ApplyResult {
  readonly code: 'done' | 'KVD_REJECTED' | 'KVD_OVERLOADED' | 'KVD_IDEMPOTENCY_CONFLICT';
  readonly text: string | null;
  /** Why the result of an applied command cannot be returned. */
  readonly problem?: string;
  /** The name of the error that apply() threw. Earlier releases do not record it. */
  readonly errorName?: string;
  /** The fingerprint of a command that has an idempotency key. Earlier releases do not record it. */
  readonly fingerprint?: string;
}

/** A command's idempotency key, and a hash of the command that tells a retry from another command with that key. */
export interface Idempotency {
  readonly key: string;
  readonly fingerprint: string;
}

const CONFLICT: ApplyResult = {
  code: 'KVD_IDEMPOTENCY_CONFLICT',
  text: 'this id was used for a different command; nothing was done',
};

/** How long the result for an idempotency key is kept. */
const KEEP_MS = 3_600_000;
/** The maximum number of idempotency keys kept at a time. */
const IDS_MAX = 100_000;
/** The number of most recent results that are kept, whether or not the command has an idempotency key. */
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
  /** The clock by which results expire. It follows the commands' timestamps and never goes back. Initially 0. */
  private clockMs: number;
  private readonly resultsByIdempotencyKey: Map<
    string,
    { readonly atMs: number; readonly answer: ApplyResult }
  >;
  private readonly recentByRequestId: Map<string, ApplyResult>;

  constructor(json: ApplyResultCacheJson = { clockMs: 0, ids: [], latest: [] }) {
    this.clockMs = json.clockMs;
    this.resultsByIdempotencyKey = new Map(
      json.ids.map(([id, atMs, result]) => [id, { atMs, answer: result }]),
    );
    this.recentByRequestId = new Map(json.latest);
  }

  /** Returns the result of a command, or undefined if it is no longer cached. */
  get(requestId: string, idempotencyKey: string | undefined): ApplyResult | undefined {
    return (
      this.recentByRequestId.get(requestId) ??
      (idempotencyKey === undefined ? undefined : this.resultsByIdempotencyKey.get(idempotencyKey)?.answer)
    );
  }

  /**
   * Returns the cached result for the idempotency key, or else the result of `run`.
   * @param wallMs when the caller submitted the command
   */
  applyOnce(
    requestId: string,
    idempotency: Idempotency | undefined,
    wallMs: number,
    run: () => ApplyResult,
  ): ApplyResult {
    this.advanceClock(wallMs);
    const result = idempotency === undefined ? run() : this.applyOnceForKey(idempotency, run);
    this.recentByRequestId.set(requestId, result);
    const [oldest] = this.recentByRequestId.keys();
    if (this.recentByRequestId.size > RECENT_RESULTS_MAX && oldest !== undefined)
      this.recentByRequestId.delete(oldest);
    return result;
  }

  toJson(): ApplyResultCacheJson {
    const ids = [...this.resultsByIdempotencyKey].map(
      ([id, { atMs, answer: result }]) => [id, atMs, result] as const,
    );
    return { clockMs: this.clockMs, ids, latest: [...this.recentByRequestId] };
  }

  /** Moves the clock toward `wallMs`, and deletes the results that have expired. */
  private advanceClock(wallMs: number): void {
    this.clockMs =
      this.clockMs === 0 ? wallMs : this.clockMs + clamp(wallMs - this.clockMs, 0, CLOCK_STEP_MS_MAX);
    // The map is in insertion order, so the oldest keys come first.
    for (const [key, { atMs }] of this.resultsByIdempotencyKey) {
      if (atMs + KEEP_MS > this.clockMs) break;
      this.resultsByIdempotencyKey.delete(key);
    }
  }

  private applyOnceForKey({ key, fingerprint }: Idempotency, run: () => ApplyResult): ApplyResult {
    const cached = this.resultsByIdempotencyKey.get(key)?.answer;
    // Neither answer changes the state, so instances of earlier releases stay in agreement.
    if (cached !== undefined) return (cached.fingerprint ?? fingerprint) === fingerprint ? cached : CONFLICT;
    // The text goes into snapshots that instances of other releases load, so it must not change.
    if (this.resultsByIdempotencyKey.size >= IDS_MAX)
      return { code: 'KVD_OVERLOADED', text: `${IDS_MAX} ids were given within an hour` };
    const result = run();
    this.resultsByIdempotencyKey.set(key, { atMs: this.clockMs, answer: { ...result, fingerprint } });
    return result;
  }
}

function clamp(value: number, min: number, max: number): number {
  return Math.min(Math.max(value, min), max);
}
