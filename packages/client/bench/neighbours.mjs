// Shows what one team's mistake costs another. For each mistake it starts three replicas with two tokens, lets a process
// of its own make the mistake, and times a put of the other token every 100 ms. Run after a build:
//     node packages/client/bench/neighbours.mjs [--seconds 8] [--rest 0] [--follower] [MISTAKE…]
// --follower: both ask one follower, by HTTP; only for mistakes that put or get.
// --rest: wait so long afterwards, and tell the memory of the replicas then.
import { execFileSync, fork } from 'node:child_process';
import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { connect, op } from '@kvd/client';
import { Cluster, percentile } from './cluster.mjs';

const big = crypto.getRandomValues(Buffer.alloc(50_000));
const [small, large] = ['x'.repeat(100), Buffer.alloc(1_000_000, big)];
const times = (count, make) => Array.from({ length: count }, make);
let next = 0;
const fill = async (kv, keys) => {
  while (next < keys) await Promise.all(times(5_000, () => kv.put(`a/${next++}`, small)));
};

/** Resolves shortly before they all end. */
const grant = async (kv, leases, endMs) => {
  for (; next < leases; next += 2_000)
    await Promise.all(times(2_000, () => kv.lease.grant({ ttlMs: Math.max(1_000, endMs - Date.now()) })));
  await sleep(endMs - Date.now() - 2_000);
};

/** `loops` at a time do `step` again and again, after `before`. */
const MISTAKES = {
  none: { loops: 0 },
  puts: { loops: 60_000, step: (kv) => kv.put(`a/${next++}`, small) },
  uploads: { loops: 90, step: (kv) => kv.put(`a/${next++ % 90}`, large) },
  jobs: {
    loops: 8,
    step: (kv) =>
      kv
        .txn()
        .then(...times(500, () => op.enqueue('q', next)))
        .commit(),
  },
  journal: { loops: 16_000, step: (kv) => kv.journal('j').append(small) },
  gets: { loops: 16_000, step: (kv) => kv.get('a/1') },
  downloads: { loops: 90, before: (kv) => kv.put('a/1', large), step: (kv) => kv.get('a/1') },
  scans: {
    loops: 90,
    before: (kv) => fill(kv, 50_000),
    step: (kv) => kv.list({ prefix: 'a/', limit: 1_000 }),
  },
  watches: {
    loops: 64,
    before: (kv) => void times(1_000, () => kv.watch({ prefix: 'a/' })[Symbol.asyncIterator]().next()),
    step: (kv) => kv.put(`a/${next++}`, small),
  },
  leases: { loops: 0, before: (kv) => grant(kv, 60_000, Date.now() + 20_000) },
  restart: { loops: 0, before: (kv) => fill(kv, 500_000) },
};

const text = (fallback) => ({ type: 'string', default: fallback });
const options = { seconds: text('8'), rest: text('0'), follower: { type: 'boolean' }, flood: text('') };
const { values, positionals } = parseArgs({ options, allowPositionals: true });
if (values.flood !== '') await flood(MISTAKES[positionals[0]], JSON.parse(values.flood));
else for (const name of positionals.length > 0 ? positionals : Object.keys(MISTAKES)) await measure(name);

/** The client goes to the leader, so a follower is asked by HTTP. */
async function open({ follower, ...where }) {
  if (!follower) return connect({ ...where, timeoutMs: 60_000 });
  const headers = { authorization: `Bearer ${where.token}` };
  const ask = (method) => async (key, body) => {
    const answer = await fetch(`http://${follower}/v1/kv/${key}`, { method, headers, body });
    await answer.arrayBuffer();
    if (!answer.ok) throw new Error(`status ${answer.status}`);
  };
  return { put: ask('PUT'), get: ask('GET') };
}

/** Tells how many steps are done whenever it is asked. */
async function flood({ loops, before, step }, where) {
  const kv = await open(where);
  await before?.(kv);
  let done = 0;
  const loop = async () => {
    for (;;)
      await step(kv).then(
        () => done++,
        () => sleep(50),
      );
  };
  times(where.follower ? Math.min(loops, 500) : loops, loop);
  process.on('message', () => process.send(done));
  process.on('disconnect', () => process.exit());
  process.send(0);
}

/** The ms from the grant of a lease of 2 s until its key is gone. */
async function leaseTime(kv) {
  const lease = await kv.lease.grant({ ttlMs: 2_000 });
  const fromMs = Date.now();
  await kv.put('b/lease', '', { lease: lease.id });
  for await (const { type } of kv.watch({ key: 'b/lease' }))
    if (type === 'delete') return Date.now() - fromMs;
}

async function measure(name) {
  if (!(name in MISTAKES)) throw new Error(`the mistakes are ${Object.keys(MISTAKES).join(', ')}`);
  const cluster = await Cluster.start();
  try {
    await Promise.all(cluster.replicas.map(({ stdout }) => once(stdout, 'data')));
    const kvctl = fileURLToPath(new URL('../../../bin/kvctl', import.meta.url));
    const ask = (...words) =>
      execFileSync(kvctl, [...words, '-e', cluster.endpoints.join()], { stdio: 'pipe' })
        .toString()
        .trim();
    const token = ask('token', 'create', 'a', '--write', 'a/', '--write', 'kvd/');
    const other = ask('token', 'create', 'b', '--write', 'b/');
    ask('auth', 'enable');
    const { endpoints } = cluster;
    const { leader } = await (await fetch(`http://${endpoints[0]}/v1/status`)).json();
    const follower = values.follower && endpoints[leader % endpoints.length];
    const child = fork(fileURLToPath(import.meta.url), [
      '--flood',
      JSON.stringify({ endpoints, token, follower }),
      name,
    ]);
    const done = async () => (child.send(0), await once(child, 'message'))[0];
    await once(child, 'message');
    if (name === 'restart') await Promise.all(cluster.replicas.map((_, i) => cluster.restart(i)));
    const kv = await connect({ endpoints, token: other, timeoutMs: 60_000 });
    const door = follower ? await open({ follower, token: other }) : kv;
    await door.put('b/1', small);
    await sleep(1_000);
    const leaseEnded = leaseTime(kv);
    const [before, beganMs, took] = [await done(), performance.now(), []];
    while (performance.now() - beganMs < values.seconds * 1_000) {
      const fromMs = performance.now();
      await door.put('b/1', small);
      took.push(performance.now() - fromMs);
      await sleep(100);
    }
    const perSecond = ((await done()) - before) / ((performance.now() - beganMs) / 1_000);
    const most = cluster.ownMemory();
    const leaseMs = await leaseEnded;
    child.disconnect();
    await kv.close();
    await sleep(values.rest * 1_000);
    took.sort((a, b) => a - b);
    const [median, p90] = [0.5, 0.9].map((share) => percentile(took, share).toFixed(0));
    const memory = `${most.join(', ')} MiB${values.rest > 0 ? `, later ${cluster.ownMemory().join(', ')} / ${cluster.memory()}` : ''}`;
    console.log(
      `${name}: median ${median} ms, p90 ${p90} ms beside ${perSecond.toFixed(0)} a second; a lease of 2 s took ${leaseMs} ms; ${memory}`,
    );
  } finally {
    cluster.stop();
  }
}
