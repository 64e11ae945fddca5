// Keeps a mirror, for tests that pause it: node mirror-reader.mjs ENDPOINTS PREFIX. It compares the mirror with a scan
// at the mirror's revision, again and again, and follows its changes slowly in a map of its own. For each line on stdin
// it syncs, and prints what it has. At the end of stdin it closes its client and says how the loop ended.
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from '@kvd/client';

const [endpoints, prefix] = process.argv.slice(2);
const kv = await connect({ endpoints, timeoutMs: 60_000 });
const mirror = await kv.mirror({ prefix });
const tell = (message) => console.log(JSON.stringify(message));
const view = (entries) => entries.map((entry) => [entry.key, entry.text(), entry.modRevision]);

const changes = mirror.changes();
const followed = new Map(view(mirror.entries()).map(([key, text]) => [key, text]));
const following = (async () => {
  for await (const { key, entry } of changes) {
    if (entry === undefined) followed.delete(key);
    else followed.set(key, entry.text());
    await sleep(1);
  }
  return 'ended';
})();

let compared = 0;
let isOver = false;
const comparing = (async () => {
  while (!isOver) {
    const { revision } = mirror;
    const mine = view(mirror.entries());
    try {
      const theirs = [];
      if (revision > 0) for await (const entry of kv.scan({ prefix, revision })) theirs.push(entry);
      if (JSON.stringify(mine) !== JSON.stringify(view(theirs)))
        tell({ event: 'wrong', revision, mine, theirs: view(theirs) });
      compared += 1;
    } catch (error) {
      if (error.code !== 'KVD_COMPACTED') throw error;
    }
    await sleep(2);
  }
})();

tell({ event: 'whole' });
for await (const _ of createInterface({ input: process.stdin })) {
  await mirror.sync();
  const entries = view(mirror.entries()).map(([key, text]) => [key, text]);
  const { revision } = mirror;
  // The loop reads slowly, but nothing changes any more.
  const isEqual = () =>
    followed.size === entries.length && entries.every(([key, text]) => followed.get(key) === text);
  for (let ms = 0; ms < 20_000 && !isEqual(); ms += 10) await sleep(10);
  tell({ event: 'synced', revision, entries, compared, followed: isEqual() });
}
isOver = true;
await comparing;
await kv.close();
tell({ event: 'closed', loop: await following, signal: mirror.signal.reason?.code });
