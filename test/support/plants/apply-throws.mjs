// Plants a bug in kvd and kvctl (NODE_OPTIONS --import): writing a key below poison/ throws after the write, so that the
// slot is applied in part. Like JSON.parse, the message quotes the value.
import { fileURLToPath } from 'node:url';

if (/\/bin\/(kvd|kvctl)$/.test(process.argv[1] ?? '')) {
  const store = fileURLToPath(import.meta.resolve('@kvd/state'));
  const { CommandDispatcher } = await import(new URL('apply/command-dispatcher.js', `file://${store}`).href);
  const mutate = Reflect.get(CommandDispatcher.prototype, 'mutate');
  CommandDispatcher.prototype.mutate = function (command, ...rest) {
    const result = mutate.call(this, command, ...rest);
    const writes = command.type === 'txn' ? command.success : [command];
    const poison = writes.find(
      ({ type, key }) => type === 'put' && Buffer.from(key).toString().startsWith('poison/'),
    );
    if (poison !== undefined)
      throw new TypeError(`the planted bug chokes on "${Buffer.from(poison.value).toString()}"`);
    return result;
  };
}
