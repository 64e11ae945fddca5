/** What a replicated object does when it replays its log, upgrades apply(), and reports changes and errors. */
import { createHash } from 'node:crypto';
import type { KvdError } from '@kvd/client';
import t from 'tap';
import { startCluster } from '../support/cluster.js';

const cluster = await startCluster({ replicas: 1 });
t.teardown(() => cluster.close());
const kv = await cluster.connect();
t.teardown(() => kv.close());

interface Account {
  cents: number;
}

/** A program that charges a fee for withdrawals from version `feeFrom` on. */
const program = (version: number, feeFrom: number) => ({
  version,
  oldestVersion: 1,
  initial: (): Account => ({ cents: 100 }),
  apply(state: Account, cents: number, context: { readonly version: number }): void {
    state.cents -= cents + (context.version < feeFrom ? 0 : 1);
  },
});
const oldRules = program(1, 2);
const bothRules = program(2, 2);
const newRules = program(2, 1);
const declaredNewRules = { ...newRules, oldestVersion: 2 };

async function withOldCommand(name: string) {
  const copy = await kv.replicate(name, oldRules);
  await copy.do(10);
  return copy;
}

async function centsOf(name: string, options: typeof oldRules): Promise<number> {
  const copy = await kv.replicate(name, options);
  const { cents } = copy.state;
  await copy.close();
  return cents;
}

/** Activates version 2 without a snapshot, as an earlier release does, or a process that dies at that moment. */
const appendVersion = (name: string, more = {}) =>
  kv.journal(`object/${name}`).append(JSON.stringify({ type: 'version', version: 2, ...more }));

t.test('old rules can be removed after a restart with the new version', async (t) => {
  await (await withOldCommand('restart')).close();
  await t.rejects(centsOf('restart', declaredNewRules), { code: 'KVD_LEVEL_TOO_LOW' }, 'but not before');
  await cluster.waitFor(
    'it to leave',
    async () => (await kv.count({ prefix: 'kvd/object/restart/copy/' })) === 1 || undefined,
  );
  for (const options of [bothRules, newRules, declaredNewRules])
    t.equal(await centsOf('restart', options), 90);
});

t.test('old rules can be removed after a rolling deployment', async (t) => {
  const old = await withOldCommand('rolling');
  const copy = await kv.replicate('rolling', bothRules);
  await copy.do(10);
  await old.close();
  while (copy.version < 2) await copy.sync();
  await copy.close();
  t.equal(await centsOf('rolling', newRules), 80);
});

t.test('a program without the rules in effect is refused while older ones run', async (t) => {
  const old = await kv.replicate('early', oldRules);
  await t.rejects(centsOf('early', declaredNewRules), { code: 'KVD_LEVEL_TOO_LOW' });
  await old.close();
  t.equal(await centsOf('early', declaredNewRules), 100);
  for (const oldestVersion of [0, 1.5, 3, undefined as never])
    await t.rejects(kv.replicate('early', { ...newRules, oldestVersion }), { code: 'KVD_BAD_REQUEST' });
});

t.test('an upgrade that lacks its snapshot is completed only by a program with the old rules', async (t) => {
  await (await withOldCommand('crash')).close();
  // This is how every release hashes a state.
  const hash = createHash('sha256')
    .update(JSON.stringify([1, 1, 0, { cents: 90 }]))
    .digest('hex');
  await appendVersion('crash', { before: { through: 1, hash } });
  await t.rejects(centsOf('crash', newRules), { code: 'KVD_STATE_DIVERGED' });
  await t.rejects(centsOf('crash', declaredNewRules), { code: 'KVD_LEVEL_TOO_LOW' });
  await cluster.waitFor(
    'them to leave',
    async () => (await kv.count({ prefix: 'kvd/object/crash/copy/' })) === 1 || undefined,
  );
  for (const options of [bothRules, declaredNewRules]) t.equal(await centsOf('crash', options), 90);
});

t.test('a running copy takes the snapshot if an earlier release has raised the version', async (t) => {
  await (await withOldCommand('mixed')).close();
  const lease = await kv.lease.grant({ ttlMs: 600_000 });
  await kv.put('kvd/object/mixed/copy/oldest', '2', { lease: lease.id });
  const copy = await kv.replicate('mixed', bothRules);
  await appendVersion('mixed');
  await copy.sync();
  await copy.close();
  t.equal(await centsOf('mixed', declaredNewRules), 90);
});

t.test('a replay yields to the event loop, and opening and sync() wait for it', async (t) => {
  const writer = await kv.replicate('slow', oldRules);
  const withdraw = () => Promise.all(Array.from({ length: 10 }, () => writer.do(1)));
  await withdraw();
  let hasYielded = true;
  const yields: boolean[] = [];
  const copy = await kv.replicate('slow', {
    ...oldRules,
    apply(state: Account, cents: number, context) {
      yields.push(hasYielded);
      hasYielded = false;
      queueMicrotask(() => process.nextTick(() => (hasYielded = true)));
      // Each command takes longer than a time slice.
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 15);
      oldRules.apply(state, cents, context);
    },
  });
  t.equal(copy.state.cents, 90);
  await withdraw();
  await copy.sync();
  t.equal(copy.state.cents, 80);
  t.same(yields, Array(20).fill(true));
});

t.test('onChange() reports the commands of every copy until it is unsubscribed', async (t) => {
  const other = await withOldCommand('changes');
  const copy = await kv.replicate('changes', oldRules);
  const seen: unknown[] = [];
  const unsubscribe = copy.onChange((index) => seen.push([index, copy.select((state) => state)]));
  await other.do(1, { id: 'once' });
  await copy.sync();
  await copy.do(1, { id: 'once' });
  await copy.do(1);
  unsubscribe();
  await copy.do(1);
  t.same(seen, [
    [2, { cents: 89 }],
    [3, { cents: 88 }],
  ]);
  copy.select((state: Account) => (state.cents = 0));
  t.equal(copy.state.cents, 87, 'a selector changes nothing');
});

t.test('a rejection has what apply() threw as its cause', async (t) => {
  const bug = new TypeError('a bug');
  const copy = await kv.replicate('bug', {
    ...oldRules,
    apply() {
      throw bug;
    },
  });
  const causeOf = () => copy.do(1, { id: 'a' }).catch((error: KvdError) => error.cause);
  t.equal(await causeOf(), bug);
  t.equal(String(await causeOf()), 'TypeError: a bug', 'a retry gets its name and message');
});
