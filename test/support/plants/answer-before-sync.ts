/**
 * Planted bug: the log reports a batch as synced at once but writes it later, like a disk that lies about its cache.
 * Batches not yet written are lost when the process is killed (S1). The state is flushed late as well, because it
 * would keep most of them.
 */
import { KvState } from '@kvd/state';
import { OrderedLogStore } from '@kvd/storage';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';

const DELAY_MS = 2_000;

/** The writes of one log that were acknowledged but are not on disk yet. */
interface WriteCache {
  writeNumber: number;
  isBusy: boolean;
  readonly waiting: { readonly dueMs: number; readonly write: (done: () => void) => void }[];
}

const caches = new WeakMap<OrderedLogStore, WriteCache>();

function writeNext(cache: WriteCache): void {
  const next = cache.waiting.shift();
  cache.isBusy = next !== undefined;
  if (next === undefined) return;
  setTimeout(() => next.write(() => writeNext(cache)), Math.max(0, next.dueMs - performance.now()));
}

wrap(KvState.prototype, 'persistSnapshot', (persistSnapshot) => (done) => {
  setTimeout(() => persistSnapshot(done), DELAY_MS);
});

wrap(OrderedLogStore.prototype, 'write', (write, log) => (batch, done) => {
  const cache = caches.get(log) ?? { writeNumber: log.recovered.writeNumber, isBusy: false, waiting: [] };
  caches.set(log, cache);
  cache.waiting.push({ dueMs: performance.now() + DELAY_MS, write: (onWritten) => write(batch, onWritten) });
  cache.writeNumber += 1;
  const { writeNumber } = cache;
  setImmediate(() => done(null, writeNumber));
  if (!cache.isBusy) writeNext(cache);
});
