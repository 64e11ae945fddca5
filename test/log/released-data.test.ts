/** `kvd/log` opens the directories and backups of every release, and refuses the replicas of those before 0.11.0. */
import type * as library from '@kvd/log-library';
import { recoverLog, restoreLog } from '@kvd/log-library';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { peersOf } from '../support/kvd-process.js';
import { type Release, releasedLogLibrary } from '../support/released.js';
import { Counter, Counters, freeAddress, PATIENT } from './support/counters.js';
import { backupOf, runUntilKilled } from './support/recovery.js';

const COMMANDS = 30;
const SNAPSHOT_SLOTS = 20;

const libraryOf = (release: Release): Promise<typeof library> => import(releasedLogLibrary(release));

for (const release of ['0.7.0', '0.8.0', '0.9.0', '0.10.0', '0.11.0'] as const)
  test(`a killed cluster of ${release} continues with a quorum of its replicas`, async (t) => {
    const logs = new Counters(t);
    const addresses = [await freeAddress(), await freeAddress(), await freeAddress()];
    const old = releasedLogLibrary(release);
    await runUntilKilled('killed-cluster.mjs', old, logs.path('.'), COMMANDS, SNAPSHOT_SLOTS, ...addresses);
    const [first, second] = await Promise.all([logs.open('1'), logs.open('2')]);
    t.equal(await second.submit(1, PATIENT), COMMANDS + 1);
    t.equal(await first.submit(1, { id: 'last', ...PATIENT }), COMMANDS, 'the ids of commands are kept');
    t.equal(await (await logs.open('3')).submit(1, PATIENT), COMMANDS + 2);
  });

for (const release of ['0.8.0', '0.9.0', '0.10.0', '0.11.0'] as const)
  test(`a backup of ${release} is restored`, async (t) => {
    const logs = new Counters(t);
    const { openLog } = await libraryOf(release);
    const old = await openLog({ data: logs.path('old'), machine: new Counter() });
    await old.submit(7, { id: 'a', ...PATIENT });
    const backup = await backupOf(old);
    await old.close();
    await restoreLog({ data: logs.path('restored'), from: [backup] });
    const log = await logs.open('restored');
    t.equal(await log.submit(1, PATIENT), 8);
    t.equal(await log.submit(7, { id: 'a', ...PATIENT }), 7);
  });

test('a directory of 0.9.0, whose log could have no gaps, is recovered', async (t) => {
  const logs = new Counters(t);
  const { openLog } = await libraryOf('0.9.0');
  const old = await openLog({ data: logs.path('old'), machine: new Counter(), snapshotSlots: 8, alpha: 8 });
  for (let count = 0; count < 40; count++) await old.submit(1, PATIENT);
  await old.close();
  await recoverLog({ data: logs.path('old') });
  t.equal(await (await logs.open('old')).submit(1, PATIENT), 41);
});

test('a replica of 0.11.0 is accepted, and one of 0.10.0 is refused', async (t) => {
  const logs = new Counters(t);
  const peers = peersOf(await freePorts(3));
  const openOld = async (release: Release, id: number) => {
    const { openLog } = await libraryOf(release);
    const log = await openLog({
      id,
      peers,
      data: logs.path(`${id}`),
      machine: new Counter(),
      log: () => undefined,
    });
    t.teardown(() => log.close());
    return log;
  };
  const [current, previous, third] = await Promise.all([
    logs.open('1', { id: 1, peers }),
    openOld('0.11.0', 2),
    openOld('0.11.0', 3),
  ]);
  t.equal(await current.submit(1, PATIENT), 1);
  t.equal(await previous.submit(1, PATIENT), 2);
  await third.close();

  const other = peersOf(await freePorts(2));
  const { openLog } = await libraryOf('0.10.0');
  const tooOld = await openLog({
    id: 2,
    peers: other,
    data: logs.path('0.10.0'),
    machine: new Counter(),
    log: () => undefined,
  });
  t.teardown(() => tooOld.close());
  const refusing = await logs.open('refusing', { id: 1, peers: other });
  await logs.untilLogged(
    'refusing',
    /peer-refused.*replica 2 runs a release before 0\.11\.0: upgrade through/,
  );
  await t.rejects(refusing.submit(1, { timeoutMs: 300 }));
  await Promise.all([tooOld.close(), previous.close()]);
});
