// Takes a lock or a permit again and again, for tests that kill and pause it: node contender.mjs ENDPOINTS KIND TTL_MS.
// KIND is writer, reader, old-writer, or semaphore:N. While it is in, it has a key in/KIND/… that vanishes together with
// its ownership. So the history tells who was in at any time. It ends when its stdin does, and prints how often it was in.
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { compare, connect, KvdError, op } from '@kvd/client';

const [endpoints, kind, ttl] = process.argv.slice(2);
const ttlMs = Number(ttl);
const kv = await connect({ endpoints, timeoutMs: 60_000 });
const name = 'shared/thing';

/** What clients of release 0.2.0 do: the first of all keys that end in a lease has the lock. */
async function acquireByOldRule() {
  const prefix = `kvd/lock/${name}/`;
  const lease = await kv.lease.grant({ ttlMs, keepAlive: true });
  const key = prefix + lease.id.toString(16).padStart(16, '0');
  await kv
    .txn()
    .if(compare.absent(key))
    .then(op.put(key, 'old', { lease: lease.id }))
    .commit();
  for (;;) {
    const revision = await kv.revision();
    const queue = [];
    for await (const entry of kv.scan({ prefix, revision, keysOnly: true }))
      if (/^[0-9a-f]{16}$/.test(entry.key.slice(prefix.length))) queue.push(entry);
    queue.sort((a, b) => a.createRevision - b.createRevision);
    const at = queue.findIndex((entry) => entry.key === key);
    if (at < 0) throw new KvdError('KVD_LOCK_LOST', 'the place in the queue is gone');
    if (at === 0) {
      const { createRevision } = queue[0];
      return {
        key,
        put: async (inside, value, options) => {
          const mine = compare.createRevision(key, '=', createRevision);
          const { succeeded } = await kv
            .txn()
            .if(mine)
            .then(op.put(inside, value, options))
            .commit();
          if (!succeeded) throw new KvdError('KVD_LOCK_LOST', 'the lock is lost');
        },
        release: () => lease.revoke(),
      };
    }
    const watch = kv.watch({ key: queue[at - 1].key, fromRevision: revision + 1, signal: lease.signal });
    for await (const event of watch) if (event.type === 'delete') break;
  }
}

const [what, n] = kind.split(':');
const acquire = {
  writer: () => kv.lock.acquire(name, { ttlMs }),
  reader: () => kv.lock.acquire(name, { ttlMs, shared: true }),
  'old-writer': acquireByOldRule,
  semaphore: () => kv.semaphore(name, Number(n)).acquire({ ttlMs }),
}[what];

let isOver = false;
process.stdin.resume().on('end', () => (isOver = true));
console.log('ready');
let turns = 0;
while (!isOver) {
  try {
    const held = await acquire();
    const [lease] = /[0-9a-f]{16}(?=(-\d+)?$)/.exec(held.key);
    await held.put(`in/${kind}/${randomUUID()}`, '', { lease: Number.parseInt(lease, 16) });
    turns += 1;
    await sleep(10 * Math.random());
    await held.release();
  } catch (error) {
    // Lost while this process was paused. The old rule gives up with its lease.
    if (!/^KVD_(LOCK_LOST|LEASE_NOT_FOUND|CLOSED)$/.test(error.code)) throw error;
  }
}
console.log(turns);
await kv.close();
