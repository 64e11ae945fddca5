/**
 * Every public method of the client, kvd/replica and kvd/test rejects unknown options, and every method that closes or
 * releases something honors its timeout. The list of methods is read from the sources, so a new method needs a row
 * here.
 */
import dns from 'node:dns';
import { readFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import path from 'node:path';
import { compare, connect, type Job, op } from '@kvd/client';
import { startReplica } from '@kvd/embed';
import { freePorts } from '@kvd/processes';
import { startCluster } from '@kvd/test';
import t from 'tap';
import { root } from '../support/cluster.js';

t.setTimeout(200_000);

const cluster = await startCluster();
t.teardown(() => cluster.stop());
const kv = await cluster.connect({ timeoutMs: 60_000 });
t.teardown(() => kv.close());
const replica = await startReplica({ data: path.join(t.testdir(), 'data'), ephemeral: true });
t.teardown(() => replica.stop());

const counter = { version: 1, initial: () => ({}), apply: () => null };
const queue = kv.queue('q');
await queue.add(null);
const begun: Job[] = [];
let onBegun = (): void => undefined;
const worker = queue.work((job) => (begun.push(job), onBegun(), new Promise(() => undefined)), {
  ttlMs: 600_000,
});
await new Promise<void>((resolve) => (onBegun = resolve));
const long = { ttlMs: 600_000 };
const lease = await kv.lease.grant(long);
const lock = await kv.lock.acquire('lock', long);
const permit = await kv.semaphore('semaphore', 1).acquire(long);
const leadership = await kv.election('election').campaign('', long);
const membership = await kv.group('group').join(long);
const mirror = await kv.mirror({ prefix: 'm/' });
const copy = await kv.replicate('object', { ...counter, ...long });

const X = { colour: 'blue' };
/** For each method, valid arguments with X among them. Null: it takes no options, and no argument could be mistaken for them. */
type Rows = Readonly<Record<string, readonly unknown[] | null>>;
const FENCED: Rows = { put: ['k', 'v', X], delete: ['k', X], txn: [X] };

/** The file of a class, its name, an instance, and the rows of its methods. */
const CLASSES: readonly (readonly [file: string, name: string, instance: object, rows: Rows])[] = [
  [
    'sdk/client/src/client.ts',
    'KvdClient',
    kv,
    {
      put: ['k', 'v', X],
      get: ['k', X],
      delete: ['k', X],
      deleteRange: [{ prefix: 'k' }, X],
      add: ['k', 1, X],
      txn: [X],
      transact: [{ compares: [], success: [], failure: [] }, X],
      scan: [{ limit: 0, ...X }],
      list: [{ limit: 0, ...X }],
      restore: [{ key: 'k', revision: 1, ...X }],
      count: [X],
      revision: [X],
      revisionAt: [1, X],
      watch: [{ key: 'k', ...X }],
      mirror: [{ prefix: 'k', ...X }],
      history: [{ limit: 0, ...X }],
      journal: ['j', X],
      journals: [X],
      election: ['e', X],
      replicate: ['r', { ...counter, ...X }],
      group: ['g', X],
      semaphore: ['s', 1, X],
      queue: ['q', X],
      queues: [X],
      outcome: ['1.1', X],
      compact: [1, X],
      erase: [{ key: 'k' }, X],
      erasures: [X],
      waitForPurge: [1, X],
      now: [X],
      setRetention: [{ keepRevisions: 0, keepMs: 0 }, X],
      close: [X],
    },
  ],
  [
    'sdk/client/src/txn.ts',
    'TxnBuilder',
    kv.txn(),
    { if: null, ['then' as string]: null, else: null, commit: [X] },
  ],
  [
    'sdk/client/src/lease.ts',
    'Leases',
    kv.lease,
    {
      grant: [{ ...long, ...X }],
      keepAlive: [lease.id, X],
      revoke: [lease.id, X],
      show: [lease.id, X],
      list: [X],
    },
  ],
  ['sdk/client/src/lease.ts', 'Lease', lease, { keepAliveOnce: [X], revoke: [X], stopKeepAlive: [X] }],
  ['sdk/client/src/ownership/lock.ts', 'Locks', kv.lock, { acquire: ['other', X] }],
  ['sdk/client/src/ownership/lock.ts', 'Lock', lock, { release: [X] }],
  ['sdk/client/src/ownership/fenced.ts', 'Fenced', lock, FENCED],
  ['sdk/client/src/ownership/semaphore.ts', 'Semaphore', kv.semaphore('s', 1), { acquire: [X] }],
  ['sdk/client/src/ownership/semaphore.ts', 'Permit', permit, { release: [X] }],
  [
    'sdk/client/src/ownership/election.ts',
    'Election',
    kv.election('e'),
    { campaign: ['v', X], leader: [X], observe: [X] },
  ],
  ['sdk/client/src/ownership/election.ts', 'Leadership', leadership, { proclaim: ['v', X], resign: [X] }],
  ['sdk/client/src/groups/group.ts', 'Group', kv.group('g'), { join: [X], members: [X], observe: [X] }],
  ['sdk/client/src/groups/membership.ts', 'Membership', membership, { leave: [X] }],
  [
    'sdk/client/src/mirror/mirror.ts',
    'Mirror',
    mirror,
    { get: ['k', X], entries: [X], changes: [X], sync: [X], close: [X] },
  ],
  ['sdk/client/src/watch/watch.ts', 'Watch', kv.watch({ key: 'k' }), { batches: [X], close: [X] }],
  [
    'sdk/client/src/replicate/replicated.ts',
    'Replicated',
    copy,
    { do: [1, X], select: null, onChange: null, sync: [X], close: [X] },
  ],
  [
    'sdk/client/src/journal/journal.ts',
    'Journal',
    kv.journal('j'),
    {
      append: ['v', X],
      appendAll: [['v'], X],
      read: [X],
      bounds: [X],
      trim: [{ before: 1 }, X],
      erase: [1, X],
      setRetention: [{}, X],
    },
  ],
  [
    'sdk/client/src/jobs/queue.ts',
    'Queue',
    queue,
    {
      add: [1, X],
      work: [() => null, X],
      workflow: [() => null, X],
      history: ['a', X],
      requestCancel: ['a', X],
      get: ['a', X],
      jobs: [X],
      result: ['a', X],
      cancel: ['a', X],
      clear: [X],
      signal: ['a', 'go', null, X],
      runNow: ['a', X],
      setConcurrency: [{ total: 1 }, X],
      pause: [X],
      resume: [X],
      setLimit: [{ jobs: 1, perMs: 1, ...X }],
      settings: [X],
      schedule: ['s', { everyMs: 1_000 }, null, X],
      schedules: [X],
      unschedule: ['s', X],
      status: [X],
      failed: [X],
      retry: ['a', X],
      retryAll: [X],
      drop: ['a', X],
      erase: ['a', X],
    },
  ],
  ['sdk/client/src/jobs/worker.ts', 'Worker', worker, { close: [X] }],
  [
    'sdk/client/src/jobs/job.ts',
    'Job',
    begun[0] as Job,
    {
      text: null,
      step: ['s', () => null, X],
      // An invalid argument of these fails the job, so client-workflows.test.ts tests them.
      transact: null,
      sleep: null,
      waitFor: null,
      call: null,
      nonCancelable: [(job: Job) => job.id, X],
      patched: ['change', X],
      race: [{ only: () => null }, X],
      all: [[], X],
      setProgress: [1, X],
      finish: null,
      finishWith: null,
      finishIfSignalsRead: null,
      release: [X],
    },
  ],
  ['store/embed/src/replica.ts', 'RunningReplica', replica, { connect: [X], status: [X], stop: [X] }],
  [
    'sdk/test-cluster/src/cluster.ts',
    'TestCluster',
    cluster,
    {
      connect: [X],
      leader: [X],
      advance: [1, X],
      kill: [1, X],
      restart: [1, X],
      pause: [1, X],
      resume: [1, X],
      partition: [1, X],
      heal: [X],
      stop: [X],
    },
  ],
];

const FUNCTIONS: readonly (readonly [owner: object, rows: Rows])[] = [
  [
    { connect, startReplica, startCluster },
    {
      connect: [{ endpoints: cluster.endpoints, ...X }],
      startReplica: [{ data: path.join(t.testdirName, 'other'), ...X }],
      startCluster: [X],
    },
  ],
  [
    compare,
    {
      exists: ['k', X],
      absent: ['k', X],
      value: ['k', '=', 'v', X],
      version: ['k', '=', 1, X],
      createRevision: ['k', '=', 1, X],
      modRevision: ['k', '=', 1, X],
      lease: ['k', '=', 1, X],
      unchanged: ['k', undefined, X],
    },
  ],
  [
    op,
    {
      put: ['k', 'v', X],
      add: ['k', 1, X],
      delete: ['k', X],
      deleteRange: [{ prefix: 'k' }, X],
      deletePrefix: ['k', X],
      get: ['k', X],
      append: ['j', 'v', X],
      enqueue: ['q', 1, X],
      complete: ['q', 'a', X],
      fail: ['q', 'a', X],
      release: ['q', 'a', X],
      retry: ['q', 'a', X],
      runNow: ['q', 'a', X],
      requestCancel: ['q', 'a', X],
      signal: ['q', 'a', 'go', null, X],
      cancel: ['q', 'a', X],
      wait: [{ queue: 'q', id: 'a', claim: 0, name: 'w' }, X],
      call: [{ queue: 'q', id: 'a', claim: 0, name: 'w' }, op.enqueue('q', 1), X],
    },
  ],
];

/** The instance methods of a class that are neither private nor marked as internal. */
function publicMethods(file: string, name: string): string[] {
  const source = readFileSync(path.join(root, 'packages', file), 'utf8');
  const body = new RegExp(`class ${name}\\b[^]*?\\n}\\n`).exec(source)?.[0] ?? '';
  const members = body.matchAll(/^(  \/\*\*(?:[^*]|\*(?!\/))*\*\/\n)?  (?:async )?\*?(\w+)[<(]/gm);
  const names = [...members]
    .filter(([, comment, method]) => method !== 'constructor' && !comment?.includes('@internal'))
    .map(([, , method]) => method ?? '');
  // An overloaded method is declared several times.
  return [...new Set(names)];
}

/** Calls a method and consumes its result, because generators and transaction operations are lazy. */
async function use(owner: object, method: string, given: readonly unknown[]): Promise<unknown> {
  const made = Reflect.apply(Reflect.get(owner, method) as () => unknown, owner, given);
  if (owner === op)
    return kv
      .txn()
      .then(made as ReturnType<typeof op.get>)
      .commit();
  return typeof made === 'object' && made !== null && 'next' in made
    ? (made as AsyncIterator<unknown>).next()
    : made;
}

t.test('every public method rejects an unknown option, and has no effect', async (t) => {
  for (const [file, name, , rows] of CLASSES)
    t.same(Object.keys(rows).sort(), publicMethods(file, name).sort(), `${name} has a row for each method`);
  for (const [owner, rows] of FUNCTIONS) t.same(Object.keys(rows).sort(), Object.keys(owner).sort());
  const before = await kv.revision();
  const all = [
    ...CLASSES.map(([, name, ...rest]) => [name, ...rest] as const),
    ...FUNCTIONS.map((each) => ['', ...each] as const),
  ];
  for (const [name, owner, rows] of all)
    for (const [method, given] of Object.entries(rows))
      if (given !== null)
        await t.rejects(
          use(owner, method, given),
          { code: 'KVD_BAD_REQUEST', message: /colour/ },
          `${name}.${method}`,
        );
  t.equal(await kv.count({ prefix: 'k', to: 'kv' }), 0);
  const changed = [];
  for await (const { events } of kv.history({ fromRevision: before + 1 }))
    changed.push(...events.map((event) => event.keyText()));
  t.same(changed, []);
  await t.resolves(lock.put('still', 'held'), 'a release that was refused has not given up the lock');
});

t.test('when both addresses of a host refuse the connection, the error includes the cause', async (t) => {
  const [port] = await freePorts(1);
  const addresses = ['127.0.0.1', '127.0.0.2'].map((address) => ({ address, family: 4 }));
  const lookup = (...given: unknown[]): void => process.nextTick(given.at(-1) as () => void, null, addresses);
  const { lookup: real } = dns;
  const install = (replacement: unknown): void => {
    Reflect.set(dns, 'lookup', replacement);
    syncBuiltinESMExports();
  };
  install(lookup);
  t.teardown(() => install(real));
  await t.rejects(connect({ endpoints: `two.test:${port}`, failFast: true }), {
    message: /ECONNREFUSED 127\.0\.0\.1.*127\.0\.0\.2/,
  });
});

t.test('every way of closing honors its timeout while the cluster is unresponsive', async (t) => {
  const own = await replica.connect({ timeoutMs: 60_000 });
  await own.put('a', '1');
  cluster.pause(1);
  process.kill(replica.pid, 'SIGSTOP');
  for (const client of [kv, own]) client.put('late', '').catch(() => undefined);
  const soon = { timeoutMs: 100 };
  const startMs = performance.now();
  await Promise.all([
    worker.close(soon),
    copy.close(soon),
    replica.stop(soon),
    ...[
      lock.release(soon),
      permit.release(soon),
      leadership.resign(soon),
      membership.leave(soon),
      lease.revoke(soon),
    ].map((ended: Promise<unknown>) => t.rejects(ended)),
  ]);
  void kv.close({ timeoutMs: 60_000 });
  await kv.close(soon);
  t.ok(performance.now() - startMs < 8_000, 'without their timeouts, they would take 10 s to 10 minutes');
});

t.test('an operation that times out while disconnected reports the connection error', async (t) => {
  cluster.resume(1);
  const client = await cluster.connect();
  t.teardown(() => client.close());
  await cluster.kill(1);
  await client.get('a', { timeoutMs: 500 }).catch(() => undefined);
  await t.rejects(client.get('a', { timeoutMs: 1_000 }), { message: /not connected \(.*ECONNREFUSED/ });
});
