/** Bugs in the replay engine that the property test must find. Each is a patch, so the engine has no hooks for them. */
import { Cancellation } from '../../../../packages/sdk/client/src/jobs/replay/legacy/cancellation/cancellation.js';
import { NonCancelableScopes } from '../../../../packages/sdk/client/src/jobs/replay/legacy/cancellation/scopes.js';
import { ErrorDecoder } from '../../../../packages/sdk/client/src/jobs/replay/error-codec.js';
import { ReplayOrder } from '../../../../packages/sdk/client/src/jobs/replay/replay-order.js';
import { StepScope } from '../../../../packages/sdk/client/src/jobs/replay/step-scope.js';
import { Steps } from '../../../../packages/sdk/client/src/jobs/replay/steps.js';
import { WaitCall } from '../../../../packages/sdk/client/src/jobs/replay/wait-call.js';
import { overrideProperty, wrap } from '../../../../packages/verify/sim/src/bugs/patch.js';
import type { Rule } from './oracle.js';
import type { Kind } from './seeds.js';

export interface PlantedBug {
  readonly name: string;
  /** Default: `handlers`. */
  readonly kind?: Kind;
  /** Any other violation means that the patch has broken something else. */
  readonly violates: readonly Rule[];
  /** Returns a function that removes the bug. */
  readonly plant: () => () => void;
}

export const PLANTED_BUGS: readonly PlantedBug[] = [
  {
    name: 'a replay delivers the results of steps in the order of their calls',
    violates: ['same-observations', 'own-outcome'],
    plant: () =>
      wrap(Steps.prototype, 'load', (load) => (step, isRequired) => {
        const restore = wrap(ReplayOrder.prototype, 'append', (_, order) => (name) => order.unordered(name));
        try {
          return load(step, isRequired);
        } finally {
          restore();
        }
      }),
  },
  {
    name: 'a call that throws gives its id to the next call with its name',
    violates: ['same-observations', 'own-outcome', 'runs-once', 'ends'],
    plant: () =>
      wrap(StepScope.prototype, 'allocate', (allocate) => (name) => {
        const { storedId } = allocate(name);
        return { id: storedId, storedId };
      }),
  },
  {
    name: 'a stored error loses its cause',
    violates: ['faithful-error', 'same-observations'],
    plant: () =>
      wrap(ErrorDecoder.prototype, 'decode', (decode) => (encoded) => {
        const error = decode(encoded);
        if (error instanceof Error) delete error.cause;
        return error;
      }),
  },
  {
    name: 'a stored error loses its class',
    violates: ['faithful-error', 'same-observations'],
    plant: () =>
      wrap(ErrorDecoder.prototype, 'decode', (decode) => (encoded) => {
        const error = decode(encoded);
        return error instanceof Error ? Object.setPrototypeOf(error, Error.prototype) : error;
      }),
  },
  {
    name: 'a wait that has lost a race takes a signal',
    violates: ['no-signal-lost', 'signals-in-order'],
    plant: () => overrideProperty(WaitCall.prototype, 'hasLost', () => false),
  },
  {
    name: 'calls work again after a strict cancellation',
    kind: 'canceled handlers',
    violates: ['stays-canceled'],
    plant: () =>
      wrap(
        Cancellation.prototype,
        'holds',
        (holds, cancellation) => (call) => !cancellation.isRaised && holds(call),
      ),
  },
  {
    name: 'the waits of a scope are canceled',
    kind: 'canceled handlers',
    violates: ['scope-is-protected'],
    plant: () => overrideProperty(WaitCall.prototype, 'isProtected', () => false),
  },
  {
    name: 'a job ends in the middle of a scope',
    kind: 'canceled handlers',
    violates: ['scope-ends'],
    plant: () => wrap(NonCancelableScopes.prototype, 'isAnyOpen', () => () => false),
  },
];
