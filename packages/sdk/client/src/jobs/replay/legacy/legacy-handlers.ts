/**
 * The entry to this folder, which keeps the results of the handlers that are not structured (docs/internals/WORKFLOWS.md, "Legacy
 * handlers"). It is frozen: it gets no new rules, and only the worker imports it.
 */
import { nextTurn } from '@kvd/socket';
import type { ReplayOptions } from '../context.js';
import type { NewControlFlow } from '../execution.js';
import { observeCombinators } from './combinators.js';
import { LegacyFlow } from './legacy-flow.js';

/** Those of one worker. Until they are *active*, no built-in object is touched. In `work()`, the first wait activates them. */
export class LegacyHandlers {
  private stopObserving: (() => void) | undefined;
  private isClosed = false;

  constructor({ isWorkflow, strictCancellation }: ReplayOptions) {
    if (isWorkflow || strictCancellation) this.activate();
  }

  readonly newFlow: NewControlFlow = (context, turns) => new LegacyFlow(context, turns, this);

  get isActive(): boolean {
    return this.stopObserving !== undefined;
  }

  activate(): void {
    if (!this.isClosed) this.stopObserving ??= observeCombinators();
  }

  /** A handler starts in a turn of the event loop of its own, so that it is not credited with the combinators of other code. */
  beforeStart(): Promise<unknown> {
    return nextTurn();
  }

  close(): void {
    this.isClosed = true;
    this.stopObserving?.();
  }
}
