/**
 * Keeps one token from filling the slots that everybody has to wait for, and tells who asks the leader most.
 *
 * Rule: while several tokens ask, each has only a share of work under way in slots. The rest of its commands wait in the
 *   batcher, where others pass them. A token that is alone has no such bound.
 * Why safe: only the choice of what is proposed next changes, and the commands of a token keep their order.
 */
import { Holdings, NO_TOKEN, OWN_TOKEN, type TokenId } from '@kvd/protocol';
import type { TokenUse } from '../api.js';
import type { Pending } from './pending.js';

/** Work is counted in bytes, and a command costs this much besides its own. */
const COMMAND_COST = 128;
/** About 200 small puts, or one large command: some milliseconds of work. */
const SHARE = 32 * 1024;
/** A token that has asked is expected again for this long. */
const COMPANY_MS = 10_000;
const WINDOW_MS = 2_000;
const BUSIEST_MAX = 5;

interface Used {
  requests: number;
  bytes: number;
  heldBack: boolean;
}

export class FairShares {
  private nowMs = 0;
  private last = { token: NO_TOKEN, untilMs: 0 };
  private companyUntilMs = 0;
  private readonly costs = new Map<Pending, number>();
  private readonly underWay = new Holdings();
  /** The fewest ticks that a slot took. Between far sites most work under way is on the line, and holds nobody up. */
  private quickestTicks = Number.POSITIVE_INFINITY;
  private using = new Map<TokenId, Used>();
  private used = new Map<TokenId, Used>();
  private windowEndMs = WINDOW_MS;

  constructor(private readonly tickMs: number) {}

  get nowTick(): number {
    return Math.round(this.nowMs / this.tickMs);
  }

  /** Do several tokens ask? */
  get areOn(): boolean {
    return this.nowMs < this.companyUntilMs;
  }

  tick(): void {
    this.nowMs += this.tickMs;
    if (this.nowMs < this.windowEndMs) return;
    this.windowEndMs = this.nowMs + WINDOW_MS;
    this.used = this.using;
    this.using = new Map();
  }

  /** The leader has taken a request. */
  onRequest({ token, request }: Pending): void {
    if (token === NO_TOKEN || token === OWN_TOKEN) return;
    const untilMs = this.nowMs + COMPANY_MS;
    if (token !== this.last.token && this.nowMs < this.last.untilMs) this.companyUntilMs = untilMs;
    this.last = { token, untilMs };
    const used = this.using.get(token) ?? { requests: 0, bytes: 0, heldBack: false };
    if (used.requests === 0) this.using.set(token, used);
    used.requests += 1;
    if (request.type === 'mutate') used.bytes += request.command.length;
  }

  /** May a command of the token that waits be proposed now? */
  readonly hasRoom = (token: TokenId): boolean => {
    const shares = Number.isFinite(this.quickestTicks) ? 1 + this.quickestTicks : 1;
    if (!this.areOn || this.underWay.of(token) < SHARE * shares) return true;
    const used = this.using.get(token);
    if (used !== undefined) used.heldBack = true;
    return false;
  };

  onProposed(pending: Pending, bytes: number): void {
    if (!this.areOn || pending.token === NO_TOKEN || pending.token === OWN_TOKEN) return;
    const cost = Math.min(SHARE, bytes + COMMAND_COST);
    this.costs.set(pending, cost);
    this.underWay.add(pending.token, cost);
  }

  /** The commands of a slot are no longer under way. */
  onEnded(requests: readonly (Pending | null)[]): void {
    if (this.costs.size === 0) return;
    for (const pending of requests) {
      if (pending === null) continue;
      this.underWay.add(pending.token, -(this.costs.get(pending) ?? 0));
      this.costs.delete(pending);
    }
  }

  /** A slot that was proposed at this tick is chosen and applied. */
  onApplied(proposedTick: number): void {
    this.quickestTicks = Math.min(this.quickestTicks, this.nowTick - proposedTick);
  }

  /** The tokens that cost most, the first first. Those without a name are left out. */
  busiest(nameOf: (token: TokenId) => string): TokenUse[] {
    const costOf = ({ requests, bytes }: Used): number => requests * COMMAND_COST + bytes;
    const perSecond = (count: number): number => Math.ceil((count * 1_000) / WINDOW_MS);
    return [...this.used]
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
