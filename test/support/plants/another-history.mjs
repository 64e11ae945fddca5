// Plants a bug in kvd for the tests of the drills (NODE_OPTIONS --import): the history, and so every watcher,
// shows a delete where the state has a put. Affects every twentieth revision, if it puts a key that clients
// share.
import { fileURLToPath } from 'node:url';

if (process.argv[1]?.endsWith('/bin/kvd')) {
  const store = fileURLToPath(import.meta.resolve('@kvd/state'));
  const { KeySpace } = await import(new URL('kv/key-space.js', `file://${store}`).href);
  const commit = Reflect.get(KeySpace.prototype, 'commit');
  KeySpace.prototype.commit = function (changes, note) {
    const [first] = changes;
    const isSpared = (this.revision + 1) % 20 !== 0 || changes.length !== 1 || first.after === null;
    if (isSpared || !first.key.startsWith('drill/')) return commit.call(this, changes, note);
    this.revision += 1;
    const event = { ...this.change(first), kind: 'delete' };
    this.history.active.revisions.add({ revision: this.revision, note, events: [event] });
    if (this.watched) this.tell([{ ...first, after: null }], note);
    return this.revision;
  };
}
