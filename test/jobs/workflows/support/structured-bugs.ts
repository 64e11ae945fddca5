/** A planted bug for each rule of the contract of structured workflows. */
import { StepAttempt } from '../../../../packages/sdk/client/src/jobs/replay/step-options.js';
import { BranchGroup } from '../../../../packages/sdk/client/src/jobs/replay/structured/branch-group.js';
import { Cancellations } from '../../../../packages/sdk/client/src/jobs/replay/structured/cancellations.js';
import { Scope, scopeOf } from '../../../../packages/sdk/client/src/jobs/replay/structured/scope.js';
import { StructuredFlow } from '../../../../packages/sdk/client/src/jobs/replay/structured/structured-flow.js';
import { WaitCall } from '../../../../packages/sdk/client/src/jobs/replay/wait-call.js';
import { Waits } from '../../../../packages/sdk/client/src/jobs/replay/waits.js';
import { overrideProperty, wrap } from '../../../../packages/verify/sim/src/bugs/patch.js';
import type { PlantedBug } from './planted-bugs.js';

const NOT_CANCELED = ['stays-canceled', 'waits-are-canceled', 'step-signal-fires'] as const;

const skipCanceling = (method: string) => (): (() => void) =>
  wrap(
    StructuredFlow.prototype,
    'cancelBranches',
    (cancel) => (scopes, reason, cause) => cancel(reason.includes(method) ? [] : scopes, reason, cause),
  );

const admitNewCalls = (afterRequest: boolean) => (): (() => void) =>
  wrap(
    Cancellations.prototype,
    'holds',
    (holds, self) => (call) => (self.of(scopeOf(call))?.loss === undefined) !== afterRequest && holds(call),
  );

export const STRUCTURED_BUGS: readonly PlantedBug[] = [
  {
    name: 'the winner of a race cancels nothing',
    violates: NOT_CANCELED,
    plant: skipCanceling('job.race()'),
  },
  { name: 'a failure in all() cancels nothing', violates: NOT_CANCELED, plant: skipCanceling('job.all()') },
  { name: 'the new calls of a loser work', violates: NOT_CANCELED, plant: admitNewCalls(false) },
  { name: 'a request to cancel is not strict', violates: NOT_CANCELED, plant: admitNewCalls(true) },
  {
    name: 'the wait of a loser takes a signal',
    violates: ['no-signal-lost', 'signals-in-order'],
    plant: () => wrap(Waits.prototype, 'canWithdraw', () => () => false),
  },
  {
    name: 'the signal of a canceled step does not fire',
    violates: ['step-signal-fires'],
    plant: () => wrap(StepAttempt.prototype, 'abort', () => () => undefined),
  },
  {
    name: 'the error arrives while a step of the branch is running',
    violates: ['steps-end-first'],
    plant: () =>
      wrap(
        Cancellations.prototype,
        'checkDue',
        (checkDue) => (cancellation) => checkDue({ ...cancellation, steps: new Set() }),
      ),
  },
  {
    name: 'the children of a loser are not asked to cancel',
    violates: ['ends'],
    plant: () =>
      wrap(Cancellations.prototype, 'interrupt', (interrupt) => () => {
        interrupt();
        return new Set();
      }),
  },
  {
    name: 'the call of a canceled child does not wait for it',
    violates: ['children-end-first'],
    plant: () => overrideProperty(WaitCall.prototype, 'isAddedChild', () => false),
  },
  {
    name: 'nonCancelable() protects nothing',
    violates: ['scope-is-protected'],
    plant: () => overrideProperty(Scope.prototype, 'isNonCancelable', () => false),
  },
  {
    name: 'race() and all() settle with their first branch',
    violates: ['branches-end'],
    plant: () => overrideProperty(BranchGroup.prototype, 'isOver', () => true),
  },
  {
    name: 'a branch ends in the middle of its compensation',
    violates: ['scope-ends'],
    plant: () => wrap(StructuredFlow.prototype, 'mustWait', () => () => false),
  },
  {
    name: 'a failed compensation is ignored',
    violates: ['failed-compensation'],
    plant: () => wrap(StructuredFlow.prototype, 'combine', () => (outcome) => outcome),
  },
  {
    name: 'a result is credited to the wrong branch',
    violates: ['first-decides'],
    plant: () =>
      wrap(BranchGroup.prototype, 'onEnded', (onEnded) => (scope, _, how) => onEnded(scope, 0, how)),
  },
  {
    name: 'all() ignores its concurrency',
    violates: ['pool'],
    plant: () => overrideProperty(BranchGroup.prototype, 'mayStartBranch', () => true),
  },
  {
    name: 'a failed call cancels the other inputs of its Promise.all()',
    violates: ['scope-is-protected'],
    plant: () =>
      wrap(StructuredFlow.prototype, 'onSettled', (onSettled, flow) => (call) => {
        onSettled(call);
        if (call.failure && scopeOf(call).own.size > 0)
          flow.cancelBranches([scopeOf(call)], 'of a bug', { scope: scopeOf(call), failure: undefined });
      }),
  },
  {
    name: 'a wait may begin beside another call',
    violates: ['overlap-fails'],
    plant: () =>
      wrap(
        Scope.prototype,
        'conflictOf',
        (conflictOf) => (call) => (call.type === 'signal' ? undefined : conflictOf(call)),
      ),
  },
  {
    name: 'a call may begin beside a wait',
    violates: ['overlap-fails'],
    plant: () =>
      wrap(
        Scope.prototype,
        'conflictOf',
        (conflictOf) => (call) => (call.type === 'signal' ? conflictOf(call) : undefined),
      ),
  },
  {
    name: 'a wait may overlap a call of an enclosing job object',
    violates: ['overlap-fails'],
    plant: () =>
      wrap(
        Scope.prototype,
        'conflictOf',
        (conflictOf, scope) => (call) => [...scope.own].find((other) => other === conflictOf(call)),
      ),
  },
];
