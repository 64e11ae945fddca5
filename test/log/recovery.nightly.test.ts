/** recoverLog(), after a cluster has lost its majority. */
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { recoverLog } from '@kvd/log-library';
import { test } from 'tap';
import { until } from '../support/kvd-process.js';
import { releasedLogLibrary } from '../support/released.js';
import { Counter, Counters, freeAddress, PATIENT } from './support/counters.js';
import { backupOf, runUntilKilled, StoredCounter } from './support/recovery.js';

const COMMANDS = 60;

/** Leaves the directories 1 to 3 of a cluster that has acknowledged COMMANDS commands. Returns its addresses. */
async function killedCluster(
  logs: Counters,
  snapshotSlots: number,
  library = '@kvd/log-library',
): Promise<string[]> {
  const addresses = [await freeAddress(), await freeAddress(), await freeAddress()];
  await runUntilKilled('killed-cluster.mjs', library, logs.path('.'), COMMANDS, snapshotSlots, ...addresses);
  return addresses;
}

function copy(logs: Counters, from: string, to: string): string {
  cpSync(logs.path(from), logs.path(to), { recursive: true, filter: (file) => !file.endsWith('reserve') });
  return logs.path(to);
}

for (const [name, snapshotSlots, library] of [
  ['with a snapshot', 20, () => '@kvd/log-library'],
  ['without a snapshot', 10_000, () => '@kvd/log-library'],
  ['of release 0.7.0', 20, () => releasedLogLibrary('0.7.0')],
] as const)
  test(`a follower ${name} keeps every acknowledged command, and grows back to three`, async (t) => {
    const logs = new Counters(t);
    const [oldAddress = '', listen = '', thirdAddress = ''] = await killedCluster(
      logs,
      snapshotSlots,
      library(),
    );
    t.strictSame(await recoverLog({ data: logs.path('2') }), { index: COMMANDS });
    const alone = await logs.open('2');
    t.match(await alone.status(), {
      id: 2,
      role: 'leader',
      index: COMMANDS,
      version: 1,
      members: { length: 1 },
    });
    t.equal(alone.address, null);
    t.equal(await alone.submit(1, { id: 'c1' }), 1);
    t.equal(await alone.submit(1, { id: 'last' }), COMMANDS);
    t.equal(await alone.submit(1), COMMANDS + 1);
    await alone.close();

    t.comment('the former members even have a quorum when they find the survivor at its old address');
    const formers = await Promise.all([logs.open('1'), logs.open('3')]);
    for (const former of formers) await former.submit(1_000, PATIENT);
    const survivor = await logs.open('2', { listen, join: listen });
    await logs.untilLogged('2', /belongs to cluster/);
    for (const former of formers) await former.submit(1_000, PATIENT);
    t.match((await formers[0].status()).members, [{ id: 1 }, { id: 2, connected: false }, { id: 3 }]);
    await Promise.all(formers.map((former) => former.close()));
    await t.rejects(logs.open('1', { join: listen, listen: oldAddress }), { message: /belongs to cluster/ });

    const added = [];
    for (const [id, address] of [
      [1, oldAddress],
      [3, thirdAddress],
    ] as const) {
      added.push(await logs.open(`new-${id}`, { id, listen: address, join: listen }));
      await survivor.addMember(id);
    }
    await survivor.close();
    for (const [at, log] of added.entries()) t.equal(await log.submit(1, PATIENT), COMMANDS + 2 + at);
  });

test('a recovery that is killed at any step can be repeated, and leaves the old replica or the new one', async (t) => {
  const logs = new Counters(t);
  await killedCluster(logs, 20);
  const memberCounts = new Set<number>();
  for (let step = 1; await runUntilKilled('crashing.mjs', step, copy(logs, '2', `at-${step}`)); step += 1) {
    const name = `at-${step}`;
    if (step % 2 === 0) {
      const opened = await logs.open(name);
      memberCounts.add((await opened.status()).members.length);
      await opened.close();
    }
    t.strictSame(await recoverLog({ data: logs.path(name) }), { index: COMMANDS }, `killed at step ${step}`);
    const log = await logs.open(name);
    t.equal(await log.submit(1), COMMANDS + 1);
    await log.close();
    rmSync(logs.path(name), { recursive: true });
  }
  t.strictSame([...memberCounts], [3, 1]);
});

test('storage of the machine is rebuilt, whether it is missing, behind, ahead or foreign', async (t) => {
  const logs = new Counters(t);
  await killedCluster(logs, 20);
  await recoverLog({ data: logs.path('2') });
  for (const [total, index] of [
    [0, 0],
    [COMMANDS - 1, COMMANDS - 1],
    [COMMANDS + 9, COMMANDS + 9],
    [-5, COMMANDS],
  ] as const) {
    copy(logs, '2', `stored-${index}`);
    const log = await logs.open(`stored-${index}`, { machine: new StoredCounter(total, index) });
    t.equal(await log.submit(1), COMMANDS + 1);
    t.equal(await log.submit(1, { id: 'last' }), COMMANDS);
  }
});

test('without a snapshot, storage of the machine continues with its outcomes, unless it is ahead', async (t) => {
  const logs = new Counters(t);
  const log = await logs.open('young', { machine: new StoredCounter() });
  await log.submit(5, { id: 'a' });
  await log.close();
  t.strictSame(await recoverLog({ data: logs.path('young') }), { index: 1 });
  await t.rejects(logs.open('young', { machine: new StoredCounter(9, 2) }), { code: 'KVD_MACHINE_FAILED' });
  const recovered = await logs.open('young', { machine: new StoredCounter(5, 1) });
  t.equal(await recovered.submit(5, { id: 'a' }), 5);
  t.equal(await recovered.submit(1), 6);
});

test('the commands that the survivor retains can still be read', async (t) => {
  const logs = new Counters(t);
  const options = { snapshotSlots: 2, alpha: 2, retainBytes: 2 ** 20 };
  const log = await logs.open('source', options);
  const amounts = Array.from({ length: 20 }, (_, at) => at);
  for (const amount of amounts) await log.submit(amount);
  await backupOf(log);
  await log.submit(20);
  await log.close();
  await recoverLog({ data: logs.path('source') });
  const recovered = await logs.open('source', options);
  const commands = [];
  for await (const { command } of recovered.entries({ from: 1, follow: false })) commands.push(command);
  t.strictSame(commands, [...amounts, 20]);
});

test('a learner is recovered, with the version in effect', async (t) => {
  const logs = new Counters(t);
  const listen = await freeAddress();
  await (await logs.open('voter', { listen })).close();
  const secondVersion = () => Object.assign(new Counter(), { version: 2, oldestVersion: 1 });
  const voter = await logs.open('voter', { listen, join: listen, machine: secondVersion() });
  const learner = await logs.open('learner', {
    id: 7,
    listen: await freeAddress(),
    join: listen,
    machine: secondVersion(),
  });
  await voter.addMember(7, { learner: true });
  await learner.submit(4, PATIENT);
  await learner.close();
  await voter.close();
  t.strictSame(await recoverLog({ data: logs.path('learner') }), { index: 1 });
  await t.rejects(logs.open('learner'), { code: 'KVD_MACHINE_FAILED', message: /version 2/ });
  const recovered = await logs.open('learner', { machine: secondVersion() });
  t.match(await recovered.status(), { id: 7, role: 'leader', version: 2 });
  t.equal(await recovered.submit(1), 5);
});

test('what cannot be recovered is refused, and stays as it is', async (t) => {
  const logs = new Counters(t);
  const refuses = (data: string, message: RegExp) =>
    t.rejects(recoverLog({ data }), { code: 'KVD_STORAGE', message });
  await refuses(logs.path('missing'), /ENOENT/);
  t.notOk(existsSync(logs.path('missing')));
  await refuses(logs.path('.'), /has no log/);
  for (const options of [undefined, {}, { data: 5 }, { data: 'a', force: true }])
    await t.rejects(recoverLog(options as never), { code: 'KVD_BAD_REQUEST' });

  const peers = `1=${await freeAddress()},2=${await freeAddress()},3=${await freeAddress()}/witness`;
  for (const id of [1, 3]) await (await logs.open(`lone-${id}`, { id, peers })).close();
  await refuses(logs.path('lone-1'), /has received nothing/);
  await refuses(logs.path('lone-3'), /witness/);

  const log = await logs.open('source', { snapshotSlots: 2, alpha: 2 });
  await until(async () => {
    await log.submit(1);
    return !/^kvd_cut_through_slot\S* 0$/m.test(await log.metrics());
  }, 'a truncation');
  await backupOf(log);
  await refuses(logs.path('source'), /in use/);
  await log.close();
  const snapshots = (data: string): string[] => {
    const directory = path.join(data, 'kvd-log/snapshots');
    return readdirSync(directory)
      .filter((name) => name.startsWith('snapshot-'))
      .map((name) => path.join(directory, name));
  };
  const damages: [damage: (data: string) => void, message: RegExp][] = [
    [(data) => snapshots(data).forEach((file) => rmSync(file)), /snapshot is missing/],
    [
      (data) => snapshots(data).forEach((file) => writeFileSync(file, readFileSync(file).subarray(0, -1))),
      /checksum/,
    ],
    [(data) => rmSync(path.join(data, 'kvd-log/log/CURRENT')), /log is damaged/],
    [(data) => writeFileSync(path.join(data, 'kvd-log/identity.json'), '{'), /identity file is damaged/],
  ];
  for (const [at, [damage, message]] of damages.entries()) {
    const data = copy(logs, 'source', `damaged-${at}`);
    damage(data);
    const contents = () => [
      readdirSync(path.join(data, 'kvd-log')),
      readFileSync(path.join(data, 'kvd-log/identity.json')),
    ];
    const before = contents();
    await refuses(data, message);
    t.strictSame(contents(), before);
  }
});
