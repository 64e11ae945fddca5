// Plants a bug in kvd for the tests of the drills (NODE_OPTIONS --import): replica 2 adds a key of its own to
// the tenth revision, like a replica whose apply depends on more than the state and the batch. (S6, S12)
// Nobody else writes that key, so no later put hides the difference before the states are compared.
import { fileURLToPath } from 'node:url';

const WHICH = 10;
const OWN_WAY = 'as replica 2 sees it';

if (process.argv[1]?.endsWith('/bin/kvd') && process.argv[process.argv.indexOf('--id') + 1] === '2') {
  const store = fileURLToPath(import.meta.resolve('@kvd/state'));
  const { KeySpace } = await import(new URL('kv/key-space.js', `file://${store}`).href);
  const commit = Reflect.get(KeySpace.prototype, 'commit');
  KeySpace.prototype.commit = function (changes, note) {
    if (this.revision + 1 !== WHICH) return commit.call(this, changes, note);
    const bytes = Buffer.from(OWN_WAY);
    const own = { key: OWN_WAY, before: null, after: this.recordOfPut(bytes, bytes, null) };
    return commit.call(this, [...changes, own], note);
  };
}
