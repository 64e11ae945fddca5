/**
 * Tells apart the concurrent branches of a handler that use one step name. Their calls are numbered in call order, which a
 * replay reproduces only if outcomes alone decide it. A branch that retries a step after a timer of its own, as p-retry
 * does, can overtake another. Its call then records its branch, and a replay that finds another branch there fails.
 */
import { AsyncLocalStorage } from 'node:async_hooks';

const currentBranch = new AsyncLocalStorage<{ readonly owner: Branches; readonly id: string }>();
let users = 0;

export class Branches {
  private isUsed = false;

  /** The call that began the branch of the calling code, or empty for the first branch. */
  get current(): string {
    const branch = currentBranch.getStore();
    return branch?.owner === this ? branch.id : '';
  }

  /** The calling code and everything that it continues with belong to a new branch. */
  enter(id: string): void {
    if (!this.isUsed) users += 1;
    this.isUsed = true;
    currentBranch.enterWith({ owner: this, id });
  }

  close(): void {
    if (!this.isUsed) return;
    this.isUsed = false;
    users -= 1;
    // Before Node.js 24, an enabled AsyncLocalStorage slows down every promise of the process.
    if (users === 0) currentBranch.disable();
  }
}
