/** Bugs in the replay engine that the property test must find. Each is a patch, so the engine has no hooks for them. */
import { ErrorDecoder } from '../../../../packages/sdk/client/src/jobs/replay/error-codec.js';
import { ReplayOrder } from '../../../../packages/sdk/client/src/jobs/replay/replay-order.js';
import { Steps } from '../../../../packages/sdk/client/src/jobs/replay/steps.js';
import { wrap } from '../../../../packages/verify/sim/src/bugs/patch.js';
import type { Rule } from './oracle.js';

export interface PlantedBug {
  readonly name: string;
  /** Any other violation means that the patch has broken something else. */
  readonly violates: readonly Rule[];
  /** Returns a function that removes the bug. */
  readonly plant: () => () => void;
}

export const REPLAY_BUGS: readonly PlantedBug[] = [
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
];
