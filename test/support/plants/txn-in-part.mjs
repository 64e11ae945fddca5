// Plants a bug in kvd for the tests of the drills (NODE_OPTIONS --import): every tenth revision, if it is a
// transaction with two changes, applies only the first, as a crash between two separate writes would.
import { fileURLToPath } from 'node:url';

const EVERY = 10;

if (process.argv[1]?.endsWith('/bin/kvd')) {
  const store = fileURLToPath(import.meta.resolve('@kvd/state'));
  const { KeySpace } = await import(new URL('kv/key-space.js', `file://${store}`).href);
  const commit = Reflect.get(KeySpace.prototype, 'commit');
  KeySpace.prototype.commit = function (changes, note) {
    const isCut = changes.length === 2 && (this.revision + 1) % EVERY === 0;
    return commit.call(this, isCut ? changes.slice(0, 1) : changes, note);
  };
}
