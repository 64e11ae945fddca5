/** Planted bug: transactions ignore compares of create revisions, which fence the writes of a lock's former holder. */
import { KvCommands } from '@kvd/state';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';

wrap(KvCommands.prototype, 'txn', (txn) => (command, ...rest) => {
  const compares = command.compares.filter(({ target }) => target !== 'create-revision');
  return txn({ ...command, compares }, ...rest);
});
