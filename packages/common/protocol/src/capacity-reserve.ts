/**
 * Fair sharing of limited resources (sessions, leases, watches, requests): reserves capacity for other clients when one
 * client exhausts a limit.
 *
 * Rule: up to the limit, any client may take more. Above it there is a reserve of one tenth, available to clients that
 *   hold less than the free part of the reserve.
 * Why it works: a client that has exhausted the limit alone holds more than the whole reserve, so it gets none of it.
 *   Any other client is stopped once it has taken half of what was free, which leaves capacity for the rest. (Dynamic
 *   thresholds: Choudhury and Hahne, 1998)
 *
 * Example: with a limit of 1,000 the reserve is 100. If client A holds 1,000, A gets no more, B can take 50, and C 25.
 */

/** The limit together with its reserve. */
export function withReserve(max: number): number {
  return Math.floor(max * 1.1);
}

/** Whether a client that holds `held` out of a total of `total` may take one more. */
export function hasCapacityFor(held: number, total: number, max: number): boolean {
  return total < max || held < withReserve(max) - total;
}

/** Counts what each owner holds. */
export class UsageByOwner {
  private readonly byOwner = new Map<string, number>();

  get(owner: string): number {
    return this.byOwner.get(owner) ?? 0;
  }

  add(owner: string, count: number): void {
    const now = this.get(owner) + count;
    if (now === 0) this.byOwner.delete(owner);
    else this.byOwner.set(owner, now);
  }
}
