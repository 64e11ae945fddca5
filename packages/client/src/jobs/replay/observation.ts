/**
 * Decides when a worker observes forwarding (forwarding.ts). That slows promises down, and is of use only to a handler that waits for
 * signals. But a handler can form its race before its first `waitFor`. No I/O.
 *
 * So a plain `work()` observes within a budget, and without a limit once one of its handlers has waited for a signal. If the budget
 * has run out before that, the runs that had begun by then count as bypasses (bypasses.ts).
 */
import { TaskRunner } from '../../awaiters.js';
import { findMark } from './continuations.js';
import { type Budget, observeForwarding, restoreSpecies } from './forwarding.js';
import { startObserved, trackProvenance } from './provenance.js';

/** The number of periods and stack traces, each of which takes 10 to 25 µs. */
const PLAIN_WORKER_BUDGET = 5_000;

interface WorkerKind {
  readonly isWorkflow: boolean;
  readonly strictSignals: boolean;
}

/** By the options of each worker. */
const budgets = new WeakMap<WorkerKind, WorkerBudget>();
let tracesHideLosers: boolean | undefined;

/** Must be called when a worker starts. Returns the function to call when it has ended. */
export function beginObserving(worker: WorkerKind): () => void {
  void probeRuntime();
  return () => budgetOf(worker).close();
}

function budgetOf(worker: WorkerKind): WorkerBudget {
  const budget = budgets.get(worker) ?? new WorkerBudget(worker);
  budgets.set(worker, budget);
  return budget;
}

/** Finds out whether a trace leads through a `new Promise` that has been resolved with a pending promise. Takes a few microtasks. */
async function probeRuntime(): Promise<void> {
  if (tracesHideLosers !== undefined) return;
  tracesHideLosers = true;
  let resolve!: (value: unknown) => void;
  const decided = new Promise((resolver) => {
    resolve = resolver;
  });
  resolve(new Promise(() => undefined));
  void TaskRunner.acquire().run(() => decided);
  tracesHideLosers = (await findMark(resolve)).reachesHandler;
}

/** False in a runtime whose traces show a lost race by themselves, such as Node.js 26. */
export function canHideLosers(): boolean {
  return tracesHideLosers !== false;
}

class WorkerBudget implements Budget {
  isLimited: boolean;
  hasRunOut = false;
  private remaining = canHideLosers() ? PLAIN_WORKER_BUDGET : 0;

  constructor({ isWorkflow, strictSignals }: WorkerKind) {
    this.isLimited = !isWorkflow && !strictSignals;
  }

  spend(): boolean {
    if (!this.isLimited) return true;
    if (this.hasRunOut) return false;
    this.remaining -= 1;
    this.hasRunOut = this.remaining < 0;
    if (this.hasRunOut) restoreSpecies();
    return !this.hasRunOut;
  }

  /** A handler may still begin, after a slow schema. */
  close(): void {
    this.isLimited = true;
    this.hasRunOut = true;
    restoreSpecies();
  }
}

/** The observation of one run of a handler. */
export class Observation {
  private readonly budget: WorkerBudget;
  private readonly beganWithLimit: boolean;

  constructor(worker: WorkerKind) {
    this.budget = budgetOf(worker);
    this.beganWithLimit = this.budget.isLimited;
  }

  /** True if the handler may have run while its worker was not observing. */
  get hasGap(): boolean {
    return this.beganWithLimit && this.budget.hasRunOut;
  }

  /** `run` is an async function that awaits the handler. */
  start<T>(run: () => Promise<T>): Promise<T> {
    this.beginPeriod();
    return startObserved(run);
  }

  /** Must be called before the handler continues. */
  beginPeriod(): void {
    observeForwarding(this.budget);
    if (canHideLosers()) trackProvenance();
  }

  onSignalWait(): void {
    this.budget.isLimited = false;
  }
}
