// Plants a bug in kvd for the tests of the drills (NODE_OPTIONS --import): transactions ignore compares of
// create revisions, which fence the writes of a lock's former holder.
import { fileURLToPath } from 'node:url';

if (process.argv[1]?.endsWith('/bin/kvd')) {
  const store = fileURLToPath(import.meta.resolve('@kvd/state'));
  const { KvCommands } = await import(new URL('kv/apply-kv.js', `file://${store}`).href);
  const txn = Reflect.get(KvCommands.prototype, 'txn');
  KvCommands.prototype.txn = function (command, ...rest) {
    const compares = command.compares.filter(({ target }) => target !== 'create-revision');
    return txn.call(this, { ...command, compares }, ...rest);
  };
}
