/**
 * The waits of a handler: sleeps, waits for signals, and child jobs. The cluster ends them. This file keeps the cluster's
 * waits in line with those that the handler wants, and hands their outcomes to the replay order.
 *
 * Rule H3: a wait whose scope is canceled receives no outcome, and is withdrawn.
 * Why: the cluster then gives back a signal that the wait has taken, so that a later wait receives it. The
 *   waits behind it, which may have taken later signals, are withdrawn with it and added again. That keeps the order.
 */
import {
  CANCEL_REQUEST,
  type KvdError,
  type StoredWait,
  type TxnOperation,
  typeOfWait,
  type WaitTarget,
} from '@kvd/store-protocol';
import { badRequest } from '../../checks.js';
import { isRefusal, quoted, refusalError, changedHandlerError } from './call.js';
import type { CallContext } from './context.js';
import type { Outcome } from './replay-order.js';
import { type End, WaitCall } from './wait-call.js';
import { precedes, type Reordering, WaitOrder } from './wait-order.js';
import {
  errorOfWait,
  valueOfWait,
  WAIT_METHODS,
  type WaitCallType,
  type WaitOperation,
} from './wait-requests.js';

const INSIDE_STEP =
  'a job cannot wait inside job.step(), because the step would run again from its start; wait between steps';
/** An upper bound for the numbers, the framing, and the names other than those that bytesOf() measures. */
const OPERATION_OVERHEAD_BYTES = 1_024;

export class Waits {
  readonly eventOrder: WaitOrder;
  /** The calls that have not settled, without the withdrawn losers of races. */
  readonly outstanding = new Set<WaitCall>();
  /** True while the job is about to complete. The signals that the handler has not received then count as unread. */
  private isReturningSignals = false;
  private lastNumber = 0;
  private readonly byName = new Map<string, WaitCall>();
  /** The stored waits whose calls the handler has not made yet. */
  private readonly unclaimed = new Map<string, { readonly record: StoredWait; readonly outcome?: Outcome }>();
  /** The outstanding waits for each signal. */
  private readonly receivers = new Map<string, Set<WaitCall>>();
  /** The waits that have a write in the queue. */
  readonly queued = new Set<WaitCall>();

  constructor(private readonly context: CallContext) {
    this.eventOrder = new WaitOrder(context);
  }

  /** Adds a stored wait to the replay. `outcome` is its place, if it has ended. */
  load(record: StoredWait, outcome?: Outcome): void {
    this.unclaimed.set(record.name, outcome === undefined ? { record } : { record, outcome });
    if (outcome !== undefined) this.eventOrder.onAppended(record);
  }

  /** `build` returns the wait's operation, or throws if the arguments are invalid. */
  begin(type: WaitCallType, name: string, build: (target: WaitTarget) => WaitOperation): WaitCall {
    const { context } = this;
    const wait = new WaitCall(context.identify(String(name)), type, ++this.lastNumber);
    try {
      if (typeof name !== 'string')
        throw badRequest(`the first argument of job.${WAIT_METHODS[type]}() is a name`);
      if (!context.options.mayWait)
        throw badRequest(
          `job.${WAIT_METHODS[type]}() needs a worker of queue.workflow(), in place of queue.work()`,
        );
      if (name === CANCEL_REQUEST) throw badRequest('this name is reserved');
      if (context.scope.current() !== context.scope) throw badRequest(INSIDE_STEP);
      wait.operation = build({ ...context.target, name: wait.storedId });
    } catch (error) {
      const refusal = cannotWait(wait, error);
      context.forbid(refusal);
      wait.reject(refusal);
    }
    this.outstanding.add(wait);
    if (type === 'signal')
      this.receivers.set(wait.name, (this.receivers.get(wait.name) ?? new Set()).add(wait));
    return wait;
  }

  /** For a wait that has settled, or has lost and is withdrawn. A loop of races would otherwise take quadratic time. */
  forget(wait: WaitCall): void {
    const receivers = this.receivers.get(wait.name);
    this.outstanding.delete(wait);
    this.eventOrder.forget(wait);
    // Until it is withdrawn, a canceled wait may have a signal that the waits behind it have to receive first.
    if (wait.isCanceled && this.changeOf(wait) === 'withdraw') return;
    if (receivers?.delete(wait) && receivers.size === 0) this.receivers.delete(wait.name);
    // They may have been behind it while it had lost.
    for (const { end } of receivers ?? []) if (end !== undefined) this.context.order.offer(end.outcome);
  }

  /** What has to happen before the handler receives `next`, which no stored step may follow. */
  reorderingBefore(next: Outcome): Reordering | undefined {
    const wait = next.type === 'wait' ? this.byName.get(next.name) : undefined;
    if (wait?.end === undefined) return undefined;
    const isWanted = (each: WaitCall): boolean =>
      each.end === undefined ? this.mayEnd(each) : each.end.outcome.receiver?.isWanted() === true;
    const { record } = wait.end;
    const needsWrite =
      [...this.queued].some((each) => this.passesSignalOn(each, record)) || this.holdsUpWaitBefore(record);
    const reordering: Reordering | undefined = needsWrite
      ? { type: 'write' }
      : this.eventOrder.reorderingBefore(wait, isWanted);
    return reordering && !this.hasStoredCallAfter(record) ? reordering : undefined;
  }

  /** True if an earlier run has added a wait whose call the handler has not made. */
  get hasUnclaimed(): boolean {
    return this.isAnyUnclaimed(({ name }) => name !== CANCEL_REQUEST);
  }

  private isAnyUnclaimed(matters: (record: StoredWait) => boolean): boolean {
    return this.unclaimed.values().some(({ record }) => !record.reopened && matters(record));
  }

  /** What has to happen before a step, a transaction or a child begins (rule R2). */
  checkBeforeEffect(): Reordering | undefined {
    return this.eventOrder.checkBeforeEffect((wait) => this.mayEnd(wait));
  }

  private mayEnd(wait: WaitCall): boolean {
    return this.isWanted(wait) && (wait.stored === 'yes' || this.queued.has(wait));
  }

  /** True if the wait is about to give back a signal that precedes `next`, and another wait wants that. */
  private passesSignalOn(wait: WaitCall, next: StoredWait): boolean {
    const { end, name } = wait;
    if (end?.record.outcome !== 'signal' || (this.receivers.get(name)?.size ?? 0) < 2) return false;
    return (
      precedes(end.record, next) &&
      this.changeOf(wait) === 'withdraw' &&
      this.rivalsOf(wait).some((rival) => this.isWanted(rival))
    );
  }

  /** True if a wait whose event precedes `next` cannot be received until the loser ahead of it is withdrawn. */
  private holdsUpWaitBefore(next: StoredWait): boolean {
    const names = new Set([...this.queued].filter(({ end }) => end !== undefined).map(({ name }) => name));
    const isHeldUp = (wait: WaitCall): boolean =>
      wait.end !== undefined &&
      precedes(wait.end.record, next) &&
      this.isWanted(wait) &&
      this.isBehindLoser(wait);
    return [...names].some((name) => [...(this.receivers.get(name) ?? [])].some(isHeldUp));
  }

  /** True if an earlier run has gone further than this one since that wait ended. It has then received it in its present place. */
  private hasStoredCallAfter({ endMs = 0 }: StoredWait): boolean {
    return this.isAnyUnclaimed(({ sinceMs = 0 }) => sinceMs >= endMs);
  }

  /** For a call that has not been matched with the history yet. */
  isStored({ storedId }: WaitCall): boolean {
    const { record } = this.unclaimed.get(storedId) ?? {};
    return record !== undefined && !record.reopened;
  }

  /** True if an earlier run has added a wait that is still pending, and whose call the handler has not made yet. */
  get hasUnclaimedPending(): boolean {
    return this.isAnyUnclaimed(({ outcome }) => outcome === undefined);
  }

  /** True if the wait is to be added for the first time. */
  private isNew(wait: WaitCall): boolean {
    return this.changeOf(wait) === 'add' && wait.withdrawnAt === 0 && !wait.isReplayed;
  }

  isWanted(wait: WaitCall): boolean {
    return (
      !wait.isSettled &&
      !this.context.flow.hasLost(wait) &&
      !(wait.type === 'signal' && this.isReturningSignals)
    );
  }

  /** Finds the call in the history, or else has it added. */
  match(wait: WaitCall): void {
    const { record, outcome } = this.unclaimed.get(wait.storedId) ?? {};
    this.unclaimed.delete(wait.storedId);
    this.byName.set(wait.storedId, wait);
    const problem = record && mismatchOf(wait, record);
    if (problem !== undefined)
      return this.context.host.postpone(changedHandlerError(`${quoted(wait.id)}: ${problem}`));
    if (record === undefined && wait.operation.refusal !== undefined)
      return this.refuse(wait, wait.operation.refusal);
    wait.isReplayed = record !== undefined;
    wait.withdrawnAt = this.context.store.withdrawals.get(wait.storedId) ?? 0;
    wait.wasWithdrawnEarlier = wait.withdrawnAt > 0;
    wait.stored = record === undefined || record.reopened ? 'no' : 'yes';
    if (record !== undefined && outcome !== undefined) this.setEnd(wait, { record, outcome });
    else if (
      wait.stored === 'yes' &&
      (record?.untilMs ?? Infinity) < this.context.host.dispatch.assigned.startMs
    )
      this.eventOrder.onOverdue(wait);
    this.reconcile(wait);
  }

  /** True if the handler has received an outcome of this child, which has since been erased. */
  isErased({ name, outcome, json }: StoredWait): boolean {
    const { end, isSettled = false } = this.byName.get(name) ?? {};
    if (!isSettled || end === undefined) return false;
    return outcome === 'failed'
      ? end.record.json !== json
      : outcome === 'canceled' && end.record.outcome !== outcome;
  }

  /** A wait has ended while the handler was in memory. Returns false if that no longer counts. */
  onEnded(record: StoredWait): boolean {
    const wait = this.byName.get(record.name);
    if (wait !== undefined && record.revision <= wait.withdrawnAt) return false;
    const former = wait?.end?.outcome;
    const move = wait && former && this.eventOrder.moveOf(wait, record);
    if (former !== undefined && move === undefined) return false;
    this.eventOrder.onAppended(record);
    const { order } = this.context;
    const outcome = former ? order.move(former, move?.successor) : order.append(record.name, 'wait', true);
    const end = { record, outcome };
    if (wait === undefined) this.unclaimed.set(record.name, end);
    else this.setEnd(wait, end);
    return true;
  }

  private setEnd(wait: WaitCall, end: End): void {
    const { order, options } = this.context;
    const { record, outcome } = end;
    const error = wait.isCanceled ? undefined : errorOfWait(record, options.decoder);
    if (error !== undefined) wait.failure = { error };
    wait.end = end;
    if (!wait.isSettled) this.eventOrder.onEnded(wait);
    order.offer(outcome, {
      call: wait,
      // An end from before cluster version 8 cannot be taken back.
      isWanted: () =>
        record.sequence === undefined ? !wait.isSettled : this.isWanted(wait) && !this.isBehindLoser(wait),
      receive: () => this.context.settle(wait, valueOfWait(record)),
    });
  }

  /** The outstanding waits for the same signal, including this one. */
  rivalsOf({ type, name }: WaitCall): WaitCall[] {
    return type === 'signal' ? [...(this.receivers.get(name) ?? [])] : [];
  }

  private isBehindLoser(wait: WaitCall): boolean {
    return this.rivalsOf(wait).some(
      (rival) => rival.place < wait.place && this.changeOf(rival) === 'withdraw',
    );
  }

  /**
   * True if `rival` has to be withdrawn together with the loser, and no other write of the batch does that. That includes another
   * loser that the handler has passed over, because a replay would receive it once the loser ahead of it is gone.
   */
  private isDisplacedBy(loser: WaitCall, rival: WaitCall): boolean {
    const isBehind = rival !== loser && rival.stored === 'yes' && rival.place >= loser.place;
    if (!isBehind || (rival.withdrawnWith ?? loser) !== loser) return false;
    return this.changeOf(rival) === undefined || rival.place < this.context.order.received;
  }

  /** The waits that the write of this one has to withdraw. They are added again behind it. */
  private displacedBy(wait: WaitCall): WaitCall[] {
    if (this.changeOf(wait) !== 'withdraw') return [];
    return this.rivalsOf(wait).filter((rival) => this.isDisplacedBy(wait, rival));
  }

  private onWithdrawn(wait: WaitCall, revision: number): void {
    if (wait.end !== undefined) wait.end.outcome.state = 'gone';
    // It may have taken one even if its end has not been reported.
    if (wait.type === 'signal') this.eventOrder.onSignalReturned(wait.name);
    wait.end = undefined;
    wait.stored = 'no';
    wait.withdrawnAt = revision;
    wait.withdrawnWith = undefined;
    this.eventOrder.forget(wait);
  }

  /** Must be called when the scope of a wait has been canceled. */
  onLost(wait: WaitCall): void {
    if (wait.isSettled || this.context.isClosed) return;
    this.reconcile(wait);
    this.context.schedule();
  }

  /** Queues a write for the wait. What it does is decided when its turn has come, because the wait may be canceled meanwhile. */
  private reconcile(wait: WaitCall): void {
    if (wait.end !== undefined) this.context.order.offer(wait.end.outcome);
    if (wait.stored === 'no' && (this.context.flow.hasLost(wait) || wait.isCanceled)) this.forget(wait);
    const wanted = this.changeOf(wait);
    if (wanted === 'add') this.eventOrder.onAdding(wait);
    if (this.queued.has(wait) || wanted === undefined) return;
    this.queued.add(wait);
    let change: ReturnType<Waits['changeOf']>;
    let displaced: WaitCall[] = [];
    this.context.writes.add({
      bytes: bytesOf(wait.operation),
      isEffect: wait.type === 'child',
      newCall: () => (this.isNew(wait) ? wait : undefined),
      receiver: () => (wait.type === 'signal' && this.changeOf(wait) === 'add' ? wait : undefined),
      displaces: () => (this.displacedBy(wait).length > 0 ? wait.name : undefined),
      formerTurn: () => (wait.mayBeOvertaken ? wait.number : undefined),
      allowsSuspension: () => change !== 'withdraw' && displaced.length === 0,
      operations: () => {
        change = this.changeOf(wait);
        displaced = this.displacedBy(wait);
        for (const each of displaced) each.withdrawnWith = wait;
        if (change === undefined) return [];
        const withdrawals = displaced.map((each) => this.operationOf(each, 'withdraw'));
        return [this.operationOf(wait, change), ...withdrawals];
      },
      onCommitted: (revision) => {
        this.queued.delete(wait);
        if (change === 'add') {
          wait.stored = 'yes';
          wait.wasWithdrawnEarlier = false;
          this.eventOrder.onAdding(wait, revision);
        }
        for (const each of [wait, ...displaced]) {
          if (change === 'withdraw' || each !== wait) this.onWithdrawn(each, revision);
          this.reconcile(each);
        }
      },
      onFailed: (error) => {
        if (isRefusal(error)) return this.refuse(wait, error);
        // The attempt ends even if the handler catches this, because a later run would not see the same error.
        this.context.host.failAttempt(error);
        wait.reject(error);
      },
    });
  }

  /** A child is added even if its call has lost a race, and is never withdrawn. */
  private changeOf(wait: WaitCall): 'add' | 'withdraw' | undefined {
    if (wait.stored === 'unknown' || (wait.isSettled && !wait.isCanceled)) return undefined;
    if (wait.stored === 'yes') return this.canWithdraw(wait) && !this.isWanted(wait) ? 'withdraw' : undefined;
    if (wait.type === 'child') return wait.isSettled || wait.isCanceled ? undefined : 'add';
    return this.isWanted(wait) ? 'add' : undefined;
  }

  canWithdraw({ type, end }: WaitCall): boolean {
    return type !== 'child' && (end === undefined || end.record.sequence !== undefined);
  }

  private operationOf(
    { operation, storedId, type, name }: WaitCall,
    change: 'add' | 'withdraw',
  ): TxnOperation {
    const wait = { ...this.context.target, name: storedId };
    if (change === 'add') return { ...operation, wait };
    return { type: 'withdraw-wait', wait, signal: type === 'signal' ? name : null, reopens: false };
  }

  returnSignals(isReturning: boolean): void {
    this.isReturningSignals = isReturning;
    for (const receivers of this.receivers.values()) for (const wait of receivers) this.reconcile(wait);
  }

  /** True if the handler wants a wait that has not ended. */
  get isAnyPending(): boolean {
    for (const wait of this.outstanding) if (wait.end === undefined && this.isWanted(wait)) return true;
    return false;
  }

  /** The wait must have its `failure`. */
  cancel(wait: WaitCall): void {
    wait.isCanceled = true;
    this.context.settle(wait);
    this.reconcile(wait);
  }

  /** Fails the job permanently, because another attempt would make the same call. */
  private refuse(wait: WaitCall, cause: unknown): void {
    const error = cannotWait(wait, cause);
    this.context.host.failJob(error);
    wait.reject(error);
  }
}

function cannotWait({ id }: WaitCall, cause: unknown): KvdError {
  return refusalError(`the job cannot wait for ${quoted(id)}`, cause);
}

/** The other arguments of a wait may change while a job is suspended, and the stored ones apply. */
function mismatchOf({ type, operation }: WaitCall, record: StoredWait): string | undefined {
  const storedType = typeOfWait(record) as WaitCallType;
  if (storedType !== type)
    return `an earlier run used this name for job.${WAIT_METHODS[storedType]}(), and now it is used for job.${WAIT_METHODS[type]}()`;
  const { child } = record;
  if (operation.type === 'call-job' && child !== undefined && child.queue !== operation.queue)
    return `an earlier run called a job of queue '${child.queue}'`;
  return undefined;
}

function bytesOf(operation: WaitOperation): number {
  const { id, name } = operation.wait;
  const childBytes =
    operation.type === 'call-job' ? operation.data.length + Buffer.byteLength(operation.id) : 0;
  return OPERATION_OVERHEAD_BYTES + Buffer.byteLength(id + name) + childBytes;
}
