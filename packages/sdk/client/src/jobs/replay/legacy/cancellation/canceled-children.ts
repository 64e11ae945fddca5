/**
 * The children to which a request to cancel is passed on. No I/O.
 *
 * Rule H11: with `strictCancellation`, the call of a child that has been added settles only when the child has ended. It resolves if
 *   the child has completed, and otherwise receives KVD_JOB_CANCELED.
 * Why: a child may complete in spite of the request, and only its parent can undo that.
 */
import type { WaitCall } from '../../wait-call.js';
import { promiseOf } from '../call-promise.js';

export class CanceledChildren {
  private readonly calls = new Set<WaitCall>();
  private unasked: WaitCall[] = [];

  /** The child is asked to cancel once it has been added. */
  add(wait: WaitCall): void {
    this.calls.add(wait);
    this.unasked.push(wait);
  }

  has(wait: WaitCall): boolean {
    return this.calls.has(wait);
  }

  get hasUnasked(): boolean {
    return this.unasked.some(({ isAddedChild }) => isAddedChild);
  }

  /** The names of the waits whose children have to be asked now. */
  takeUnasked(): Set<string> {
    const running = this.unasked.filter((wait) => wait.isAddedChild && wait.end === undefined);
    this.unasked = this.unasked.filter((wait) => !wait.isAddedChild && !wait.isSettled);
    return new Set(running.map(({ storedId }) => storedId));
  }

  /** The call counts as awaited from now on, even if its combinator rejects first. */
  keepAwaited(wait: WaitCall): void {
    void promiseOf(wait).then(ignore, ignore);
  }

  /** The job does not end while this is true (rule H9). */
  get isAnyAwaited(): boolean {
    for (const wait of this.calls) {
      if (wait.isSettled) this.calls.delete(wait);
      else if (promiseOf(wait).takesRejection) return true;
    }
    return false;
  }
}

function ignore(): void {}
