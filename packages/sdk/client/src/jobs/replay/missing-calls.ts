/**
 * Limits the time that a worker spends on waiting for calls that its replays never make (docs/internals/WORKFLOWS.md, "Postponement").
 *
 * Rule H14: after a wait in vain, the worker does not wait for a call of that name for a minute. With three such names, it waits for none.
 * Why: a waiting replay occupies a slot, and every job that a deployment has affected returns at least once a minute.
 * Why safe: a handler that was merely slow is postponed, and loses nothing but time.
 */
import { baseNameOf } from '@kvd/store-protocol';
import { performance } from '@kvd/socket';

const HOLD_DOWN_MS = 60_000;
/** A name may contain an item's id, and so differ in every job. */
const NAMES_MAX = 3;

export class MissingCalls {
  /** When the hold-down of each name ends. */
  private readonly untilMs = new Map<string, number>();

  mayWaitFor(id: string): boolean {
    const nowMs = performance.now();
    for (const [name, untilMs] of this.untilMs) if (untilMs <= nowMs) this.untilMs.delete(name);
    return this.untilMs.size < NAMES_MAX && !this.untilMs.has(baseNameOf(id));
  }

  onWaitedInVain(id: string): void {
    this.untilMs.set(baseNameOf(id), performance.now() + HOLD_DOWN_MS);
  }
}
