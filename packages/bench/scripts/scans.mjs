// Measures what counts, scans and dumps cost a state on LevelDB, page by page as clients ask for them, and the longest time
// that others wait for their turn. Run it after a build:
//   node packages/bench/scripts/scans.mjs [--keys 3000000] [--value 100] [--data DIR] [--only WORDS]
// A state that it has made in DIR is used again. `--only` runs what has these words in its name.
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { performance } from 'node:perf_hooks';
import { parseArgs } from 'node:util';
import { encodeCommand, NO_ORIGIN } from '@kvd/protocol';
import { encodeBatch } from '@kvd/replica';
import { openDirectory } from '@kvd/directory';

const { values } = parseArgs({
  options: {
    keys: { type: 'string', default: '3000000' },
    value: { type: 'string', default: '100' },
    data: { type: 'string' },
    only: { type: 'string', default: '' },
  },
});
const [keys, valueBytes] = [Number(values.keys), Number(values.value)];
const directory = values.data ?? mkdtempSync(path.join(tmpdir(), 'kvd-scans-'));
const isNew = !existsSync(path.join(directory, 'identity.json'));
const ballot = { counter: 1, replicaId: 1 };
const NOTHING = Buffer.alloc(0);
const call = (start) =>
  new Promise((resolve, reject) => start((error, result) => (error ? reject(error) : resolve(result))));
const nameOf = (i) => Buffer.from(`key/${String(i).padStart(9, '0')}`);

const opened = await openDirectory(directory, { replicaId: 1, founding: '1=127.0.0.1:1' });
const { state } = opened;

async function fill() {
  const value = Buffer.alloc(valueBytes, 'a value ');
  for (let first = 0; first < keys; first += 1000) {
    const success = Array.from({ length: Math.min(1000, keys - first) }, (_, i) => {
      return { type: 'put', key: nameOf(first + i), value, lease: 0 };
    });
    const command = encodeCommand({ type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] });
    const slot = state.appliedThrough + 1;
    const bytes = encodeBatch({ ballot, clusterMs: slot, wallMs: slot, commands: [command] });
    state.apply(slot, { type: 'batch', bytes });
    if (state.dirtyKeys >= 20_000 || first + 1000 >= keys) {
      state.freeze();
      await call((done) => state.writeFrozen(done));
    }
  }
}

/** Processor time of this thread, so that a busy machine makes no turn longer. Elsewhere than on Linux the time. */
function threadMs() {
  const file = '/proc/self/schedstat';
  return existsSync(file) ? Number(readFileSync(file, 'latin1').split(' ')[0]) / 1e6 : performance.now();
}

/** Runs the action and prints its time, and the longest turn of the event loop meanwhile. */
async function measure(what, action) {
  if (!what.includes(values.only)) return;
  let longestMs = 0;
  let last = threadMs();
  const looking = setInterval(() => {
    const now = threadMs();
    longestMs = Math.max(longestMs, now - last);
    last = now;
  }, 1);
  const [cpu, began] = [process.cpuUsage(), performance.now()];
  const count = await action();
  const ms = performance.now() - began;
  const { user, system } = process.cpuUsage(cpu);
  clearInterval(looking);
  const each = ((ms * 1000) / count).toFixed(2);
  console.log(
    `${what.padEnd(28)} ${count} keys in ${(ms / 1000).toFixed(2)} s, ${each} us a key, ` +
      `${((user + system) / count).toFixed(2)} us CPU, longest turn ${longestMs.toFixed(0)} ms`,
  );
}

async function scan(more) {
  let request = {
    type: 'scan',
    timeoutMs: 1000,
    consistency: 'stale',
    from: NOTHING,
    to: NOTHING,
    limit: 0,
    keysOnly: false,
    countOnly: false,
    revision: 0,
    reverse: false,
    ...more,
  };
  for (let count = 0; ; ) {
    const page = await call((done) => state.scan(request, done));
    count += page.count;
    if (page.next === null) return count;
    const bound = request.reverse ? { to: page.next } : { from: page.next };
    request = { ...request, ...bound, revision: page.revision };
  }
}

async function dump() {
  const reader = await call((done) => state.openDurable('all', done));
  for (;;) {
    const chunk = await call((done) => reader.next(1024 * 1024, done));
    if (chunk === null || chunk.length === 0) break;
  }
  reader.close();
  return keys;
}

try {
  if (isNew) await fill();
  const part = { from: nameOf(1), to: nameOf(keys - 1) };
  await measure('count of everything', () => scan({ countOnly: true }));
  await measure('count of a range', () => scan({ countOnly: true, ...part }));
  await measure('keys of a range', () => scan({ keysOnly: true, ...part }));
  await measure('scan of a range', () => scan(part));
  await measure('scan of a range, reverse', () => scan({ ...part, reverse: true }));
  await measure('snapshot', dump);
} finally {
  await opened.close();
  if (values.data === undefined) rmSync(directory, { recursive: true, force: true });
}
