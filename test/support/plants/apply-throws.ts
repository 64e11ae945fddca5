/**
 * Planted bug: writing a key below poison/ throws after the write, so that the slot is partly applied. Like
 * JSON.parse, the message quotes the value. For kvd and kvctl.
 */
import { CommandDispatcher } from '@kvd/state';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';

wrap(CommandDispatcher.prototype, 'mutate', (mutate) => (command, ...rest) => {
  const result = mutate(command, ...rest);
  for (const write of command.type === 'txn' ? command.success : [command]) {
    if (write.type === 'put' && Buffer.from(write.key).toString().startsWith('poison/'))
      throw new TypeError(`the planted bug chokes on "${Buffer.from(write.value).toString()}"`);
  }
  return result;
});
