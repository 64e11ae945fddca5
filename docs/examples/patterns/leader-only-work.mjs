// Leader-only work. Some background tasks, such as an outbox relay or a poller, should run in only one instance of your
// program, and move to another instance when that one fails. Let all instances take part in a leader election, and run
// the task only in the winner.
//
//   node leader-only-work.mjs
//
// Guaranteed: the cluster recognizes at most one leader at a time, and accepts writes through `leadership` only from
// that one. If the leader crashes, another instance takes over after the election's `ttlMs`.
//
// Not guaranteed:
// - Two instances can run the task at once, if the leader was paused for longer than `ttlMs`. To protect other
//   systems against this, send them `leadership.token` as a fencing token.
// - A new leader repeats whatever its predecessor did after it last stored the cursor, so that work must be idempotent.
// - The task does not run during a long outage of the cluster. The leader cannot renew its lease then, so its signal
//   fires, and no other instance can take over.
//
// For work that runs at fixed times, a scheduled job is simpler, and comes with retries.
import { hostname } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect } from 'kvd';

const kv = await connect({ endpoints: '127.0.0.1:15000' });

/** Runs `task` whenever this instance is the leader, until `shutdown` fires. */
async function runAsLeader(name, shutdown, task) {
  while (!shutdown.aborted) {
    let leadership;
    try {
      leadership = await kv.election(name).campaign(hostname(), { signal: shutdown });
      await task(leadership, AbortSignal.any([shutdown, leadership.signal]));
    } catch (error) {
      if (!shutdown.aborted) console.error(`${name} was interrupted:`, error);
    }
    // If resigning fails, the leadership expires by itself.
    await leadership?.resign().catch(() => {});
    if (!shutdown.aborted) await sleep(1000);
  }
}

/** Stands for the real work, which would pass the signal to fetch(). */
async function importFeed(cursor, { signal }) {
  await sleep(10, undefined, { signal });
  return String(Number(cursor ?? 0) + 100);
}

// The task gets a signal that fires at shutdown or when leadership is lost. It stores its progress with
// `leadership.put`, which the cluster rejects once this instance is no longer the leader.
const shutdown = new AbortController();
const importer = runAsLeader('feed-importer', shutdown.signal, async (leadership, signal) => {
  let cursor = (await kv.get('feed/cursor'))?.text();
  while (!signal.aborted) {
    cursor = await importFeed(cursor, { signal });
    await leadership.put('feed/cursor', cursor);
    await sleep(60_000, undefined, { signal });
  }
});

// A real program runs until SIGTERM. This one stops once a cursor has been stored.
while (!(await kv.get('feed/cursor'))) await sleep(20);

// At shutdown, the leader resigns, so that the next instance takes over without waiting for a timeout.
shutdown.abort();
await importer;
console.log('leader:', await kv.election('feed-importer').leader()); // prints: leader: undefined
await kv.close();
