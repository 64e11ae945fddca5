/**
 * The fair scheduler: keeps one client from starving the others of log slots and event loop time. Clients are
 * distinguished by their authentication token. It also reports which tokens put the most load on this replica.
 *
 * The leader's queue of commands (fair-write-queue.ts) asks `mayPropose()` for each token. Reads ask
 * `mayRead()`. Requests without a token (NO_TOKEN) and kvd's own (INTERNAL_TOKEN) are never limited.
 *
 * Rule: while several tokens are active, each may have only its share of work (see SHARE_BYTES) in proposed slots, and
 *   is paused after a slot that it has slowed down. The rest of its commands wait in the batcher, where other tokens'
 *   commands overtake them. A share of its reads is served in each turn of the event loop. A token that is the only
 *   active one has no such limits.
 * Why safe: only the choice of what is proposed next changes, and the commands of a token keep their order. A read that
 *   is served later sees a newer state.
 */
import { UsageByOwner, NO_TOKEN, INTERNAL_TOKEN, type TokenId } from '@kvd/store-protocol';
import type { TokenUse } from '../api.js';
import type { KvRequest } from '../requests/kv-request.js';
import { operationsOf } from '../requests/client-commands.js';

/**
 * Work, also called cost, is measured in bytes. Each request, and each operation of a transaction, costs this much on
 * top of its size.
 */
const COMMAND_COST = 128;
/** A token's share of the work in flight. About 200 small puts, or one large command: a few milliseconds of work. */
const SHARE_BYTES = 32 * 1024;
/** A token's share of reads in one turn of the event loop. It is larger, because a read burdens only one replica. */
const READ_SHARE_BYTES = 4 * SHARE_BYTES;
/** Commands shorter than this have few operations, and are not decoded to count them. */
const FEW_OPERATIONS_BYTES = 512;
/** A token counts as active for this long after a request. */
const CONTENTION_MS = 10_000;
/** A slot is slow if it takes this much longer than the fastest one. */
const SLOW_MS = 20;
/** A token that has slowed down a slot is paused for this multiple of the delay. */
const PAUSE_FACTOR = 2;
const PAUSE_MS_MAX = 1_000;
/** A token is paused only if tokens have contended within this time. */
const RECENT_CONTENTION_MS = 2_000;
/** A token with fewer bytes than this queued in the batcher is never paused. */
const BACKLOG_BYTES_MIN = 512;
/** The period over which `busiest()` counts usage. */
const WINDOW_MS = 2_000;
const BUSIEST_MAX = 5;

interface TokenUsage {
  requests: number;
  bytes: number;
  /** True if the token was throttled in this window. */
  heldBack: boolean;
}

function isExempt(token: TokenId): boolean {
  return token === NO_TOKEN || token === INTERNAL_TOKEN;
}

export class FairScheduler {
  private nowMs = 0;
  /** The token that sent the latest request, and when. */
  private lastRequest = { token: NO_TOKEN, atMs: Number.NEGATIVE_INFINITY };
  /** When tokens last contended: one sent a request within CONTENTION_MS of a request from another. */
  private contendedAtMs = Number.NEGATIVE_INFINITY;
  /** The cost of each command in flight: its size plus COMMAND_COST per operation, but at most SHARE_BYTES. */
  private readonly costByRequest = new Map<KvRequest, number>();
  /** The cost of each token's commands that are in flight. */
  private readonly inFlightCostByToken = new UsageByOwner();
  private readonly pausedUntilMs = new Map<TokenId, number>();
  /** The cost of the reads served in this turn of the event loop, by token. */
  private readCostByToken = new UsageByOwner();
  /**
   * The lowest latency of any slot. It stands for the network's round trip: only latency above it counts as a delay
   * that a token has caused.
   */
  private minLatencyMs = Number.POSITIVE_INFINITY;
  private currentWindow = new Map<TokenId, TokenUsage>();
  private previousWindow = new Map<TokenId, TokenUsage>();
  private windowEndMs = WINDOW_MS;

  /** @param exactMs a clock with a finer resolution than ticks */
  constructor(
    private readonly tickMs: number,
    readonly exactMs: () => number = () => 0,
  ) {}

  /** True while several tokens are active, so that fair scheduling applies. */
  get isActive(): boolean {
    return this.nowMs < this.contendedAtMs + CONTENTION_MS;
  }

  tick(): void {
    this.nowMs += this.tickMs;
    for (const [token, untilMs] of this.pausedUntilMs)
      if (untilMs <= this.nowMs) this.pausedUntilMs.delete(token);
    if (this.nowMs < this.windowEndMs) return;
    this.windowEndMs = this.nowMs + WINDOW_MS;
    this.previousWindow = this.currentWindow;
    this.currentWindow = new Map();
  }

  /** Records a request from a client or another replica. */
  onRequest({ token, request }: KvRequest): void {
    if (isExempt(token)) return;
    if (token !== this.lastRequest.token && this.nowMs < this.lastRequest.atMs + CONTENTION_MS)
      this.contendedAtMs = this.nowMs;
    this.lastRequest = { token, atMs: this.nowMs };
    const usage = this.currentWindow.get(token) ?? { requests: 0, bytes: 0, heldBack: false };
    if (usage.requests === 0) this.currentWindow.set(token, usage);
    usage.requests += 1;
    if (request.type === 'mutate') usage.bytes += request.command.length;
  }

  /** May a queued command of this token be proposed now? */
  readonly mayPropose = (token: TokenId): boolean => {
    // Allow one more share for each SLOW_MS of round trip. Between distant sites, most in-flight work is on the network
    // and delays no other request.
    const shares = Number.isFinite(this.minLatencyMs) ? 1 + Math.floor(this.minLatencyMs / SLOW_MS) : 1;
    const isWithinShare =
      this.inFlightCostByToken.get(token) < SHARE_BYTES * shares && !this.pausedUntilMs.has(token);
    if (!this.isActive || isWithinShare) return true;
    this.recordThrottled(token);
    return false;
  };

  /** May a read of this token be served in this turn of the event loop? */
  readonly mayRead = (token: TokenId): boolean => {
    if (this.readCostByToken.get(token) < READ_SHARE_BYTES) return true;
    this.recordThrottled(token);
    return false;
  };

  /** Records a read whose response had about this many bytes. */
  onRead(token: TokenId, bytes: number): void {
    if (!this.isActive || isExempt(token)) return;
    this.readCostByToken.add(token, COMMAND_COST + bytes);
  }

  /** Called when a new turn of the event loop begins, in which every token has its full share of reads again. */
  onNextTurn(): void {
    this.readCostByToken = new UsageByOwner();
  }

  /** Notes for `busiest()` that the token was throttled. */
  private recordThrottled(token: TokenId): void {
    const usage = this.currentWindow.get(token);
    if (usage !== undefined) usage.heldBack = true;
  }

  /** Counts a command against its token's share, until onSlotFinished(). */
  onProposed(pending: KvRequest, command: Uint8Array): void {
    if (!this.isActive || isExempt(pending.token)) return;
    const operations = command.length < FEW_OPERATIONS_BYTES ? 1 : operationsOf(command).length;
    const cost = Math.min(SHARE_BYTES, command.length + operations * COMMAND_COST);
    this.costByRequest.set(pending, cost);
    this.inFlightCostByToken.add(pending.token, cost);
  }

  /**
   * @param queuedBytes the bytes of commands that each token has queued
   * @param proposedMs the time of the proposal by exactMs, if the slot was chosen and applied
   */
  onSlotFinished(
    requests: readonly (KvRequest | null)[],
    queuedBytes: UsageByOwner,
    proposedMs?: number,
  ): void {
    const latencyMs = proposedMs === undefined ? 0 : this.exactMs() - proposedMs;
    if (proposedMs !== undefined) this.minLatencyMs = Math.min(this.minLatencyMs, latencyMs);
    if (this.costByRequest.size === 0) return;
    const isRecentlyContended = this.nowMs < this.contendedAtMs + RECENT_CONTENTION_MS;
    const delayMs = isRecentlyContended ? latencyMs - this.minLatencyMs : 0;
    const untilMs = this.nowMs + Math.min(PAUSE_MS_MAX, PAUSE_FACTOR * delayMs);
    for (const pending of requests) {
      if (pending === null) continue;
      const cost = this.costByRequest.get(pending) ?? 0;
      // Pause the token only if this command used a whole share, the slot was slow, and the token has more queued. The
      // share alone is enough to limit smaller commands, and a single large command is not a flood.
      if (cost === SHARE_BYTES && delayMs > SLOW_MS && queuedBytes.get(pending.token) >= BACKLOG_BYTES_MIN)
        this.pausedUntilMs.set(pending.token, untilMs);
      this.inFlightCostByToken.add(pending.token, -cost);
      this.costByRequest.delete(pending);
    }
  }

  /** The tokens with the highest cost, in descending order. Tokens without a name are omitted. */
  busiest(nameOf: (token: TokenId) => string): TokenUse[] {
    const costOf = ({ requests, bytes }: TokenUsage): number => requests * COMMAND_COST + bytes;
    const perSecond = (count: number): number => Math.ceil((count * 1_000) / WINDOW_MS);
    return [...this.previousWindow]
      .filter(([id]) => nameOf(id) !== '')
      .sort(([, a], [, b]) => costOf(b) - costOf(a))
      .slice(0, BUSIEST_MAX)
      .map(([id, { requests, bytes, heldBack }]) => ({
        token: nameOf(id),
        requestsPerSecond: perSecond(requests),
        bytesPerSecond: perSecond(bytes),
        heldBack,
      }));
  }
}
