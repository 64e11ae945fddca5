// Plants a bug in kvd for the tests of the drills (NODE_OPTIONS --import): the log reports a batch as synced
// at once but writes it later, like a disk that lies about its cache. Batches not yet written are lost when
// the process is killed. (S1) The state is flushed late as well, because it would keep most of them.
import { KvState } from '@kvd/state';
import { OrderedLogStore } from '@kvd/storage';

const LATE_MS = 2_000;

if (process.argv[1]?.endsWith('/bin/kvd')) {
  const reallyWrite = Reflect.get(OrderedLogStore.prototype, 'write');
  const reallyFlush = Reflect.get(KvState.prototype, 'writeFrozen');
  KvState.prototype.writeFrozen = function (done) {
    setTimeout(() => reallyFlush.call(this, done), LATE_MS);
  };
  const states = new WeakMap();
  OrderedLogStore.prototype.write = function (batch, done) {
    const state = states.get(this) ?? { marker: this.recovered.marker, waiting: [], busy: false };
    states.set(this, state);
    state.waiting.push({ batch, dueMs: performance.now() + LATE_MS });
    state.marker += 1;
    const { marker } = state;
    setImmediate(() => done(null, marker));
    if (!state.busy) writeNext(this, state);
  };
  const writeNext = (log, state) => {
    const [next] = state.waiting;
    state.busy = next !== undefined;
    if (next === undefined) return;
    setTimeout(
      () => {
        state.waiting.shift();
        reallyWrite.call(log, next.batch, () => writeNext(log, state));
      },
      Math.max(0, next.dueMs - performance.now()),
    );
  };
}
