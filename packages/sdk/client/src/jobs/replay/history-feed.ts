/** Hands the outcomes that the cluster has stored to the parts of an execution: first the history, then each wait that ends. No I/O. */
import {
  appliedRetryOf,
  backoffWaitsOf,
  CANCEL_REQUEST,
  cutOffCallsIn,
  type HistoryEntry,
  orderedEntries,
  repetitionsIn,
  type StoredHistory,
  type StoredWait,
} from '@kvd/store-protocol';
import { SKIPPED_STEP } from './call.js';
import type { ReplayContext, Patches } from './patches.js';
import type { ReplayCheck } from './replay-check.js';

export class HistoryFeed {
  /** The request to cancel the job, whether or not the handler has received it. It is reported again when it changes. */
  request: StoredWait | undefined;
  /** True if the job has been retried since that request, which it does only to compensate (rule R1). */
  isRetriedSinceRequest = false;

  constructor(
    private readonly context: ReplayContext,
    private readonly patches: Patches,
    private readonly check: ReplayCheck,
  ) {}

  load(history: StoredHistory): void {
    const { order, steps, waits } = this.context;
    const backoffs = backoffWaitsOf(history.steps);
    for (const wait of history.waits) {
      if (!backoffs.has(wait.name)) waits.load(wait);
      else if (wait.outcome === undefined) steps.pendingBackoffs.add(wait.name);
    }
    steps.repetitions = repetitionsIn(history.steps);
    steps.cutOff = cutOffCallsIn(history.steps);
    this.context.compensations.load(history);
    this.check.onLoaded(history);
    const entries = orderedEntries(history);
    const retries = entries.map(({ step }) => step && appliedRetryOf(step));
    const lastRetry = retries.findLastIndex((retry) => retry !== undefined);
    this.check.hasRetried = lastRetry >= 0;
    // The record of a retry comes as early as it can, and so precedes the waits that ended after the last step.
    const { lastSequence = 0 } = retries[lastRetry] ?? {};
    for (const [index, entry] of entries.entries()) {
      const isAfterRetry = index > lastRetry && (entry.wait === undefined || entry.sequence > lastSequence);
      this.loadEntry(entry, history, isAfterRetry, backoffs);
    }
    this.isRetriedSinceRequest = (this.request?.sequence ?? Infinity) <= lastSequence;
    order.stored.outcomes = order.length;
  }

  /** Returns true if one of these ends is an outcome of a call. */
  onWaitsEnded(ended: readonly StoredWait[]): boolean {
    const { store, steps, waits } = this.context;
    let hasOutcome = false;
    for (const wait of ended) {
      store.seenSequence = Math.max(store.seenSequence, wait.sequence ?? 0);
      if (wait.name === CANCEL_REQUEST) this.onCancelRequest(wait);
      else if (!steps.onWaitEnded(wait.name)) hasOutcome = waits.onEnded(wait) || hasOutcome;
    }
    return hasOutcome;
  }

  private loadEntry(
    entry: HistoryEntry,
    history: StoredHistory,
    isRequired: boolean,
    backoffs: ReadonlySet<string>,
  ): void {
    const { order, store, steps, waits } = this.context;
    if (entry.step?.name === SKIPPED_STEP) return;
    if (entry.step !== undefined) {
      if (this.patches.load(entry.step, history.steps) || steps.load(entry.step, isRequired))
        order.stored.steps = order.length;
      return;
    }
    const { wait, sequence } = entry;
    store.seenSequence = Math.max(store.seenSequence, sequence);
    if (wait.name === CANCEL_REQUEST) this.onCancelRequest(wait);
    else if (!backoffs.has(wait.name))
      waits.load(wait, order.append(wait.name, 'wait', isRequired && wait.sequence !== undefined));
  }

  private onCancelRequest(request: StoredWait): void {
    const { order } = this.context;
    if (this.request !== undefined) return;
    this.request = request;
    const receive = (): void => this.context.flow.onCancelRequest();
    order.offer(order.append(CANCEL_REQUEST, 'step', true), { isWanted: () => true, receive });
  }
}
