/** Held upgrades: real processes of the previous release are upgraded, rolled back, upgraded again and finalized, under load. */
import path from 'node:path';
import { CLUSTER_VERSION, CLUSTER_VERSION_MIN } from '@kvd/store-protocol';
import { test } from 'tap';
import { jsonLines, kvctlBin, kvdBin, runProgram, startCluster } from '../support/cluster.js';
import { MixedWorkload } from './support/mixed-workload.js';
import { PREVIOUS_RELEASE, releasedProgram } from '../support/released.js';
import { assertNothingLost, Writers } from '../support/writers.js';

const HOLD = ['--hold-upgrade'];
const TIMEOUT = ['--timeout', '60000'];

test('a held upgrade from the previous release can be rolled back with all data, until it is finalized', async (t) => {
  const released = releasedProgram(PREVIOUS_RELEASE);
  const oldVersion = CLUSTER_VERSION_MIN;
  /** The flags of each replica that runs the current release. */
  const upgraded = new Map<number, readonly string[]>();
  const cluster = await startCluster({
    replicas: 3,
    // The log is truncated all the time, so a replica that restarts may need a snapshot from the other release.
    flags: ['--snapshot-slots', '20'],
    flagsOf: (id) => upgraded.get(id) ?? [],
    programOf: (id) => (upgraded.has(id) ? kvdBin : released.kvd),
  });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const writers = new Writers(cluster, 2, 20);
  const workload = new MixedWorkload(cluster, kv);

  const kvctlAt = (id: number, ...args: string[]) =>
    runProgram(kvctlBin, ['--endpoints', cluster.address(id), ...TIMEOUT, ...args]);
  const upgradeStatus = async () => jsonLines(await kvctlAt(1, 'upgrade', 'status', '-o', 'json'))[0];
  /** Restarts a replica with the current release and these flags, or with the old one if `flags` is null. */
  const install = async (id: number, flags: readonly string[] | null): Promise<void> => {
    if (cluster.isRunning(id)) await cluster.stop(id);
    if (flags === null) upgraded.delete(id);
    else upgraded.set(id, flags);
    await cluster.restart(id);
    await workload.advance(1);
  };
  const changeMembers = (change: object) =>
    cluster.waitFor('the leader to serve a membership change', async () => {
      const response = await fetch(`http://${cluster.address(1)}/v1/members`, {
        method: 'POST',
        headers: { 'Content-Type': 'application/json' },
        body: JSON.stringify({ change }),
      });
      const report = (await response.json()) as { readonly level?: number };
      return response.ok ? report : undefined;
    });
  /** The cluster version, after the leader has had the opportunity to raise it. */
  const settledVersion = async (): Promise<number | undefined> => {
    await cluster.waitFor('all members to connect', async () =>
      (await cluster.members())?.members.every(({ level }) => level === CLUSTER_VERSION) ? true : undefined,
    );
    // The leader makes automatic changes right after it has served a request that changes nothing. It serves the next
    // request only when they are complete.
    await changeMembers({ type: 'accept-quorum', size: 0 });
    return (await changeMembers({ type: 'accept-quorum', size: 0 })).level;
  };

  await workload.advance(1);

  // Upgrade all replicas with the hold.
  await install(1, [...HOLD, '--site', 'berlin']);
  await install(2, [...HOLD, '--site', 'paris']);
  await changeMembers({ type: 'move-leader', id: 3 });
  t.match(await upgradeStatus(), {
    phase: 'rolling',
    held: true,
    canRollBack: true,
    blockers: ['replica 3 runs an older release'],
    members: [
      { ownLevel: CLUSTER_VERSION, dataLevel: oldVersion, holdsUpgrade: true },
      { ownLevel: CLUSTER_VERSION, dataLevel: oldVersion, holdsUpgrade: true },
      { ownLevel: oldVersion, dataLevel: oldVersion, holdsUpgrade: false },
    ],
  });
  for (const result of await Promise.all([1, 3].map((id) => kvctlAt(id, 'upgrade', 'finalize'))))
    t.match(result, { code: 4, stderr: /cannot be finalized: replica 3 runs an older release/ });
  await install(3, [...HOLD, '--site', 'boston']);
  t.equal(await settledVersion(), oldVersion, 'the cluster version stays');

  // Write what the workload does not.
  const backup = path.join(cluster.dir, 'held.backup');
  const token = (await kvctlAt(1, 'token', 'create', 'app', '--write', 'app/', '--max-keys', '9')).stdout;
  await kv.compact((await kv.put('compacted', 'while held')).revision);
  t.match(await kvctlAt(1, 'snapshot', 'save', backup), { code: 0 });
  t.match(await kvctlAt(2, 'upgrade', 'finalize', '--dry-run'), {
    code: 0,
    stdout: new RegExp(`would raise .* from ${oldVersion}`),
  });
  t.match(await kvctlAt(2, 'status'), { stdout: `The upgrade is held at cluster version ${oldVersion}` });
  await workload.advance(3);

  // Roll back. Replica 1 crashes first, so that the old release has to recover the current release's write-ahead log.
  await cluster.kill(1);
  for (const id of cluster.ids) await install(id, null);
  t.match(await cluster.statuses(), Array(3).fill({ level: oldVersion, ownLevel: oldVersion }));
  await workload.assertComplete(t, kv);
  const env = { KVCTL_ENDPOINTS: cluster.address(1), KVCTL_TOKEN: token.trim() };
  t.match(await runProgram(released.kvctl, [...TIMEOUT, 'auth', 'status'], { env }), {
    stdout: /is app/,
  });
  t.match(await runProgram(released.kvctl, ['snapshot', 'status', backup]), { code: 0 });

  // Upgrade again. This time only replica 3 holds the upgrade, which the leader knows only from the handshake.
  await install(1, []);
  await install(2, []);
  await cluster.stop(3);
  t.match(await kvctlAt(2, 'upgrade', 'finalize'), { code: 4, stderr: /replica 3 cannot be reached/ });
  await install(3, HOLD);
  await changeMembers({ type: 'move-leader', id: 1 });
  t.equal(await settledVersion(), oldVersion, 'one follower holds the whole cluster');
  t.match(await upgradeStatus(), { phase: 'held', level: oldVersion, canRollBack: true });

  t.match(jsonLines(await kvctlAt(2, 'upgrade', 'finalize', '--wait', '60', '-o', 'json')), [
    { level: CLUSTER_VERSION, changed: true },
  ]);
  t.match(await cluster.members(), { level: CLUSTER_VERSION, inForce: true });
  t.match(await kvctlAt(3, 'upgrade', 'finalize'), { code: 0, stdout: /the cluster version is already/ });
  t.match(await upgradeStatus(), { phase: 'complete', held: true, canRollBack: false });
  await workload.advance(2);
  await workload.stop();
  await workload.assertComplete(t, kv);
  await assertNothingLost(t, cluster, writers);
  t.same(writers.errors, [], 'no writer saw an error');
  for (const status of await cluster.statuses())
    t.notOk(Reflect.get(status, 'repairs'), `no release took the data of replica ${status.id} for damaged`);

  await cluster.stop(3);
  upgraded.delete(3);
  await cluster.start(3);
  t.equal((await cluster.ended(3)).code, 3, 'the old release now refuses the directory');
});

test('a new cluster has nothing to hold, and finalizing needs an admin token', async (t) => {
  const cluster = await startCluster({ replicas: 1, flags: HOLD });
  t.teardown(() => cluster.close());
  const kvctl = (token: string, ...args: string[]) =>
    runProgram(kvctlBin, [...TIMEOUT, ...args], {
      env: { KVCTL_ENDPOINTS: cluster.address(1), KVCTL_TOKEN: token.trim() },
    });
  const { stdout: reader } = await kvctl('', 'token', 'create', 'reader', '--read', 'a/');
  await kvctl('', 'auth', 'enable');
  const [status, finalize, anonymous] = await Promise.all([
    kvctl(reader, 'upgrade', 'status'),
    kvctl(reader, 'upgrade', 'finalize'),
    kvctl('', 'upgrade', 'status'),
  ]);
  t.match(
    status.stdout,
    `cluster version: ${CLUSTER_VERSION}\nupgrade: none in progress; the next one will be held`,
  );
  t.match(finalize, { code: 4, stderr: /KVD_FORBIDDEN/ });
  t.match(anonymous.stderr, /KVD_UNAUTHENTICATED/);
});
