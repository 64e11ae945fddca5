// Plants a bug in kvd for the tests of the drills (NODE_OPTIONS --import): transactions ignore compares of
// create revisions, which fence the writes of a lock's former holder.
import { fileURLToPath } from 'node:url';

if (process.argv[1]?.endsWith('/bin/kvd')) {
  const store = fileURLToPath(import.meta.resolve('@kvd/state'));
  const { StateModel } = await import(new URL('apply/state-model.js', `file://${store}`).href);
  const txn = Reflect.get(StateModel.prototype, 'txn');
  StateModel.prototype.txn = function (command, ...rest) {
    const compares = command.compares.filter(({ target }) => target !== 'create-revision');
    return txn.call(this, { ...command, compares }, ...rest);
  };
}
