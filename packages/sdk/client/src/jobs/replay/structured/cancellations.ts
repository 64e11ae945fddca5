/**
 * Cancels scopes: that of the handler after a request, or a branch that has lost. No I/O.
 *
 * Rule H10: a cancellation reaches every call in its scope, present or future, unless `job.nonCancelable()` lies in between or the
 *   step has `cancelable: false`.
 * Rule H4: those calls reject only when the steps and transactions among them have ended, so that the handler knows what to undo.
 * Rule H11: a child that has been added is asked to cancel, and its call settles when it has ended. It may complete anyway.
 *   One that has not started is deleted.
 * Why a replay agrees: a scope is canceled in reaction to an outcome, and each step or child that had begun gets an outcome of its own.
 */
import { type KvdError, withCause } from '@kvd/store-protocol';
import { type BranchLoss, type Call, CANCELED_CALLS_MAX, canceledError, NAME_SHOWN_MAX } from '../call.js';
import { StepCall } from '../step-call.js';
import type { TurnContext } from '../turns.js';
import { ignoreIfUnhandled } from '../unhandled.js';
import { WaitCall } from '../wait-call.js';
import { describeCall, type Scope, scopeOf } from './scope.js';

interface Cancellation {
  readonly error: KvdError;
  /** Undefined for a request to cancel the job. */
  readonly loss: BranchLoss | undefined;
  /** The steps and transactions that had begun, until they settle. */
  readonly steps: Set<StepCall>;
  /** The calls that reject after those. */
  readonly held: Call[];
  newCalls: number;
}

export class Cancellations {
  /** The names of the calls that may be compensations, and that the request to cancel has kept from running. */
  readonly skipped = new Set<string>();
  private readonly byScope = new WeakMap<Scope, Cancellation>();
  /** The canceled calls that have not settled. */
  private readonly byCall = new Map<Call, Cancellation>();
  /** Those among them that interrupt() has yet to stop. */
  private readonly uninterrupted: Call[] = [];
  /** The cancellations whose held calls reject in the next turn. */
  private readonly due = new Set<Cancellation>();

  /** The scopes in which a call has rejected because of the request to cancel. */
  private readonly informed = new WeakSet<Scope>();

  constructor(private readonly context: TurnContext) {}

  get hasWork(): boolean {
    return this.uninterrupted.length > 0 || this.due.size > 0;
  }

  has(call: Call): boolean {
    return this.byCall.has(call);
  }

  /** The nearest one that reaches this scope. */
  of({ path }: Scope): Cancellation | undefined {
    for (const scope of path) {
      const cancellation = this.byScope.get(scope);
      if (cancellation !== undefined || scope.isNonCancelable) return cancellation;
    }
    return undefined;
  }

  /** Returns the calls that it reaches. */
  cancel(scope: Scope, error: KvdError, loss?: BranchLoss): Call[] {
    if (this.of(scope) !== undefined) return [];
    const cancellation: Cancellation = { error, loss, steps: new Set(), held: [], newCalls: 0 };
    this.byScope.set(scope, cancellation);
    const calls = [...scope.calls].filter(
      (call) => !call.isProtected && this.of(scopeOf(call)) === cancellation,
    );
    for (const call of calls) {
      call.loss = loss;
      this.byCall.set(call, cancellation);
      this.uninterrupted.push(call);
      if (call instanceof StepCall) cancellation.steps.add(call);
    }
    this.context.schedule();
    return calls;
  }

  /**
   * After a request, no transaction is sent, unlike those of a branch that has only lost. If the job was idle, no step can have begun
   * either. Must be called while no write is in flight.
   */
  preventUnbegun(wasIdle: boolean): void {
    const { steps } = this.context;
    this.dropTransactions(steps.unsent.filter((call) => !call.mayCompensate));
    if (wasIdle) steps.forgetInterruption();
  }

  private dropTransactions(calls: readonly StepCall[]): void {
    const { steps, writes } = this.context;
    const dropped = new Set<Call | undefined>(calls);
    if (dropped.size > 0) writes.drop(({ newCall }) => dropped.has(newCall?.()));
    for (const call of calls) steps.interrupted.set(call, (this.byCall.get(call) as Cancellation).error);
  }

  /** A scope inherits what the one that opens it knows. */
  onOpened(scope: Scope): void {
    if (this.informed.has(scope.parent as Scope)) this.informed.add(scope);
  }

  /** Returns true if this new call does not begin, because its scope is canceled. */
  holds(call: Call): boolean {
    const cancellation = call.isProtected ? undefined : this.of(scopeOf(call));
    if (cancellation === undefined) return false;
    call.loss = cancellation.loss;
    this.byCall.set(call, cancellation);
    if (call instanceof StepCall) this.context.steps.outstanding.delete(call);
    // Rule J21: the handler wanted this call although it had the error, or to undo something.
    const isInformed = this.informed.has(scopeOf(call));
    if (call.isEffect && cancellation.loss === undefined && (call.isCompensation || isInformed))
      this.skipped.add(call.name.slice(0, NAME_SHOWN_MAX));
    this.hold(call);
    cancellation.newCalls += 1;
    if (cancellation.newCalls > CANCELED_CALLS_MAX)
      this.context.host.failJob(
        canceledError(
          `${cancellation.error.message}, and keeps calling ${describeCall(call)}: let the loop around it throw the error`,
        ),
      );
    return true;
  }

  /** Returns true if this is the call of a canceled child that has failed. It then rejects like the other canceled calls. */
  holdsFailure(call: Call): boolean {
    if (!(call instanceof WaitCall) || call.isCanceled || call.failure === undefined || !this.has(call))
      return false;
    this.context.waits.eventOrder.forget(call);
    this.hold(call);
    return true;
  }

  private hold(call: Call): void {
    const cancellation = this.byCall.get(call) as Cancellation;
    if (call instanceof WaitCall) call.isCanceled = true;
    cancellation.held.push(call);
    this.checkDue(cancellation);
  }

  checkDue(cancellation: Cancellation): void {
    if (cancellation.steps.size === 0 && cancellation.held.length > 0) this.due.add(cancellation);
  }

  /**
   * Stops the calls that had begun. This belongs in a turn, where no write is in flight and it is known which children exist. Returns
   * the names of the waits whose children have to be asked.
   */
  interrupt(): Set<string> {
    const { steps, waits } = this.context;
    const children = new Set<string>();
    // Rule R2: a transaction is not sent if an event that had happened before it has decided its race.
    this.dropTransactions(steps.unsent.filter((call) => call.wasHeldBack && this.has(call)));
    for (const call of this.uninterrupted.splice(0)) {
      const { error } = this.byCall.get(call) as Cancellation;
      if (call instanceof StepCall && call.isCancelable) steps.cancel(call, error);
      if (!(call instanceof WaitCall)) continue;
      // A retry has reopened the call, and an operator may have retried its child meanwhile.
      if (call.type === 'child' && call.isReplayed && !call.isAddedChild) children.add(call.storedId);
      if (!call.isAddedChild) {
        this.hold(call);
        waits.onLost(call);
      } else if (mayRunAgain(call)) children.add(call.storedId);
    }
    return children;
  }

  /** Stores the errors of interrupted steps, once no other step of their cancellation can succeed. */
  recordInterrupted(): void {
    const { steps } = this.context;
    if (steps.interrupted.size === 0) return;
    for (const cancellation of new Set([...steps.interrupted.keys()].map((call) => this.byCall.get(call)))) {
      const calls = [...(cancellation?.steps ?? [])];
      if (calls.every((call) => steps.interrupted.has(call))) steps.recordInterrupted(calls);
    }
  }

  onSettled(call: Call): void {
    const cancellation = this.byCall.get(call);
    if (cancellation === undefined) return;
    this.byCall.delete(call);
    if (call.failure !== undefined && cancellation.loss === undefined)
      for (const scope of scopeOf(call).path) this.informed.add(scope);
    if (call instanceof StepCall && cancellation.steps.delete(call)) this.checkDue(cancellation);
  }

  rejectDue(): void {
    const { context } = this;
    for (const { held, error } of this.due)
      for (const call of held.splice(0)) {
        // A child may have failed in its compensation, so what it has thrown is the cause.
        const ofChild = call.type === 'child' ? (call.failure?.error as KvdError | undefined) : undefined;
        call.failure = {
          error:
            ofChild === undefined
              ? error
              : withCause(
                  canceledError(`${error.message}, and so was its ${ofChild.message}`),
                  ofChild.cause ?? error,
                ),
        };
        if (call instanceof WaitCall) context.waits.cancel(call);
        else context.settle(call);
      }
    this.due.clear();
  }

  /** The held steps of a handler that has been given up reject like its others. */
  close(reason: unknown): void {
    for (const [call, { steps }] of this.byCall)
      if (call instanceof StepCall && !steps.has(call)) call.reject(ignoreIfUnhandled(reason));
  }
}

/** A child that has failed by itself is asked too, so that `retryAll()` leaves it alone. */
function mayRunAgain({ end }: WaitCall): boolean {
  return end === undefined || (end.record.outcome === 'failed' && end.record.canceledBy === undefined);
}
