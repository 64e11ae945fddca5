/**
 * When the compensations of a handler begin, what they say they undo, and which are unfinished (docs/internals/WORKFLOWS.md, "Effects").
 *
 * Rule J21: a step with `undoes` begins when the calls that it names have ended. Its event says that they are undone, except a
 *   step whose function may still be running.
 * Why: the compensation could otherwise overtake the effect, which would then stand although the history says that it is gone.
 */
import { callEventOf, standingIn, type StoredHistory, undoneIn, withOuterSteps } from '@kvd/store-protocol';
import { clearTimeout, setTimeout } from '@kvd/socket';
import { type Call, type Failure, FINISH_STEP, type JobScope, quoted } from './call.js';
import type { CallLog } from './call-log.js';
import type { Statement, StepCall } from './step-call.js';
import { isCancellation } from './unhandled.js';

/** How long a compensation waits for the function of a step that has timed out, which may never end. */
const OVERDUE_STEP_WAIT_MS = 10_000;

interface CompensationsContext {
  readonly calls: CallLog;
  warnOnce(subject: string, what: string, advice: string): void;
}

export class Compensations {
  /** The functions of `job.nonCancelable()` and the compensating calls that are under way, and those that have failed (rule J22). */
  readonly unfinished = new Set<Call | JobScope>();
  /** See `RetryEvent.standing`. */
  standing = new Set<string>();
  /** The calls that earlier runs have undone. */
  undone: ReadonlySet<string> = new Set();
  /** The calls that a cancellation has rejected at once. The call log omits them, but a name in `undoes` may mean one. */
  readonly held = new Set<Call>();
  /** The functions that may outlast their step, each with the id of that. */
  private readonly running = new Map<Promise<unknown>, string>();
  /** The steps whose function an earlier run has left running. This one cannot tell when that ends. */
  private readonly leftRunning = new Set<string>();
  /** What begins each compensation that is waiting for earlier calls, with its condition. */
  readonly delayed = new Map<() => void, () => boolean>();

  constructor(private readonly context: CompensationsContext) {}

  load(history: StoredHistory): void {
    this.standing = new Set(standingIn(history));
    this.undone = undoneIn(history);
    for (const event of history.steps.map(callEventOf))
      if (event?.isRunning) this.leftRunning.add(event.call);
      else if (event !== undefined) this.leftRunning.delete(event.call);
  }

  /** Finds the calls that a step names. A name that is ambiguous means none. */
  resolve(step: StepCall): void {
    if (step.undoes === undefined) return;
    const { calls } = this.context.calls;
    const held = this.held.values().filter(({ begunAt }) => begunAt <= step.begunAt);
    const earlier = [...calls.slice(0, calls.lastIndexOf(step)), ...held].filter(({ isEffect }) => isEffect);
    const targets = new Map<string, Call>();
    for (const name of step.undoes) {
      const outer = withOuterSteps(name).find((each) => earlier.some(({ id }) => id === each)) ?? name;
      const named = nearestCalls(outer, step.scope, earlier);
      const [call, other] = named.length > 1 ? named.filter(({ undoneBy }) => undoneBy.length === 0) : named;
      if (other !== undefined)
        this.context.warnOnce(
          'undoes',
          `several calls are named ${quoted(name)}, so kvd cannot tell which one ${quoted(step.name)} undoes`,
          'give each a name of its own, such as one with the id of its item',
        );
      if (call === undefined || other !== undefined) step.hasUnknownName = true;
      else if (this.held.has(call)) call.undoneBy.push(step);
      else targets.set((call.type === 'child' ? call.storedId : call.id) + name.slice(outer.length), call);
    }
    step.targets = targets;
    for (const call of targets.values()) call.undoneBy.push(step);
  }

  /** Why a replay agrees: the calls that `mustWait` looks at settle in the order of the history (rule H2). */
  beginAfter(mustWait: () => boolean, begin: () => void): void {
    if (mustWait()) this.delayed.set(begin, mustWait);
    else begin();
  }

  get hasDue(): boolean {
    return this.delayed.size > 0 && this.delayed.values().some((mustWait) => !mustWait());
  }

  /** Must be called when the handler has reacted, because it may go on to another step. */
  begin(which: 'due' | 'all'): void {
    const due = [...this.delayed].filter(([, mustWait]) => which === 'all' || !mustWait());
    for (const [begin] of due) if (this.delayed.delete(begin)) begin();
  }

  onSettled(call: Call): void {
    const hasFailed = call.failure !== undefined && call.loss === undefined && call.name !== FINISH_STEP;
    if (call.isCompensation && hasFailed) this.unfinished.add(call);
    else this.unfinished.delete(call);
  }

  /** A function that throws an error of its own stays unfinished. The failure of a call counts by itself. */
  onOver(scope: JobScope, failure: Failure | undefined): void {
    const isOfCall = (call: Call): boolean =>
      call.failure !== undefined && call.failure.error === failure?.error;
    if (!failure || isCancellation(failure.error) || this.context.calls.calls.some(isOfCall))
      this.unfinished.delete(scope);
  }

  track(id: string, running: Promise<unknown>): void {
    const forget = (): boolean => this.running.delete(running);
    this.running.set(running, id);
    running.then(forget, forget);
  }

  /** The functions of this step, and of those inside it, that have not ended. */
  private functionsOf(id: string): Promise<unknown>[] {
    return [...this.running].flatMap(([running, each]) =>
      withOuterSteps(each).includes(id) ? [running] : [],
    );
  }

  /** True if the function of any attempt of this step may not have ended. */
  mayBeRunning(id: string): boolean {
    return this.leftRunning.has(id) || this.functionsOf(id).length > 0;
  }

  /** Must be awaited before each attempt of a step with `undoes`. */
  async statementOf({ targets, hasUnknownName }: StepCall): Promise<Statement | undefined> {
    if (targets === undefined) return undefined;
    const functions = [...targets.values()].flatMap(({ id }) => this.functionsOf(id));
    if (functions.length > 0)
      await new Promise<void>((resolve) => {
        const timer = setTimeout(resolve, OVERDUE_STEP_WAIT_MS).unref();
        void Promise.allSettled(functions).then(() => resolve(clearTimeout(timer)));
      });
    const ids = [...targets].map(([id, call]) => ({
      id,
      hasEnded: call.isSettled && !this.mayBeRunning(call.id),
    }));
    const { undoes = [], mayUndo } = Object.groupBy(ids, ({ hasEnded }) => (hasEnded ? 'undoes' : 'mayUndo'));
    return { undoes: undoes.map(({ id }) => id), mayUndo: mayUndo?.map(({ id }) => id), hasUnknownName };
  }
}

/** The calls with this name or id that are in this scope, or else in the nearest enclosing one that has any. */
function nearestCalls(name: string, scope: JobScope | undefined, calls: readonly Call[]): Call[] {
  const isInside = (each?: JobScope): boolean => each === scope || (!!each && isInside(each.parent));
  const found = calls.filter((call) => (call.name === name || call.id === name) && isInside(call.scope));
  return found.length > 0 || scope?.parent === undefined ? found : nearestCalls(name, scope.parent, calls);
}
