// Has a copy of a replicated object, for tests that kill and pause it: node replicator.mjs ENDPOINTS NAME VERSION FIRST.
// It does the commands NAME-1, NAME-2, … in turn, beginning with number FIRST, and prints each answer, and what its state
// was at each index. It ends when its stdin does, or when its copy cannot go on.
import { createHash } from 'node:crypto';
import { connect } from '@kvd/client';
import { apply, initial } from './counted.mjs';

const [endpoints, name, version, first] = process.argv.slice(2);
const kv = await connect({ endpoints, timeoutMs: 5_000 });
const tell = (message) => console.log(JSON.stringify(message));

let isOver = false;
let copy;
try {
  copy = await kv.replicate('counted', {
    version: Number(version),
    oldestVersion: 1,
    initial,
    apply,
    ttlMs: 1_000,
    timeoutMs: 60_000,
  });
} catch (error) {
  tell({ event: 'refused', code: error.code, message: error.message });
  await kv.close();
  process.exit();
}
tell({ event: 'ready' });
copy.signal.addEventListener('abort', () => isOver || tell({ event: 'lost', code: copy.signal.reason.code }));
process.stdin.resume().on('end', () => (isOver = true));
/** Asks until the answer is known. */
async function ask(command, id) {
  for (;;) {
    try {
      return await copy.do(command, { id });
    } catch (error) {
      if (error.code === 'KVD_REJECTED' && error.outcome === 'not-done') return error.message;
      if (error.code !== 'KVD_OUTCOME_UNKNOWN' || copy.signal.aborted) throw error;
    }
  }
}
for (let n = Number(first); !isOver && !copy.signal.aborted; n += 1) {
  try {
    if (n % 5 === 0) await ask({ by: name, n, isRefused: true }, `no-${name}-${n}`);
    tell({ event: 'answer', n, answer: await ask({ by: name, n }, `${name}-${n}`) });
  } catch (error) {
    if (!copy.signal.aborted) throw error;
  }
  const { index, state } = copy.signal.aborted ? {} : copy;
  if (state)
    tell({ event: 'state', index, hash: createHash('sha256').update(JSON.stringify(state)).digest('hex') });
}
await kv.close();
