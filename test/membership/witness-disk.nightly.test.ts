/**
 * A witness whose disk fills up while one of the two data replicas is down, on real processes and a real small disk.
 * Its log may hold the only other copy of a write, so it stops accepting and does not truncate the log. (W4 in
 * MEMBERSHIP.md)
 */
import { execFileSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { connect, KvdError } from '@kvd/client';
import { freePorts } from '@kvd/processes';
import { type Test, test } from 'tap';
import { TestCluster } from '../support/cluster.js';

const WITNESS = 3;
const DISK_MB = 96;
const ENLARGED_MB = 512;
/**
 * Slots that stay in the log after they are applied. Kept small, so that a replica that may truncate its log does so.
 */
const SNAPSHOT_SLOTS = 50;
const FLAGS = ['--snapshot-slots', String(SNAPSHOT_SLOTS), '--alpha', '16', '--batch-commands', '1'];
/** Twice the number of slots after which the state hashes are compared. */
const BEFORE = 2 * 1024;
const VALUE = 'x'.repeat(128 * 1024);
/** Twice what the disk holds. A witness that accepts more has truncated its log. */
const VALUES_MAX = (2 * DISK_MB * 1024 * 1024) / VALUE.length;
const PATIENCE_MS = 30_000;
/** A write that takes longer counts as refused if the witness has stopped. */
const REFUSED_MS = 3_000;

/** The reason why a small disk cannot be created here, or false if it can. */
function noSmallDisk(): string | false {
  if (process.platform !== 'linux') return 'a small disk can only be made on Linux here';
  return process.getuid?.() === 0 ? false : 'mounting a small tmpfs takes root';
}

function mount(directory: string, options: string): void {
  execFileSync('mount', ['-t', 'tmpfs', '-o', options, 'tmpfs', directory], { stdio: 'pipe' });
}

/** Starts two data replicas and a witness that has its data on a small disk. */
async function start(t: Test, etcdPorts: readonly number[]): Promise<TestCluster> {
  const flagsOf = (id: number): string[] => ['--etcd', `127.0.0.1:${etcdPorts[id - 1]}`];
  const options = { replicas: 3, witnesses: [WITNESS], flags: FLAGS, flagsOf };
  const cluster = new TestCluster(await freePorts(3), options);
  const disk = cluster.dataDir(WITNESS);
  mkdirSync(disk);
  mount(disk, `size=${DISK_MB}m`);
  t.teardown(async () => {
    execFileSync('umount', ['-l', disk], { stdio: 'pipe' });
    await cluster.close();
  });
  await Promise.all(cluster.ids.map((id) => cluster.start(id)));
  await cluster.waitReady();
  return cluster;
}

async function cutThrough(cluster: TestCluster, id: number): Promise<number> {
  return (await cluster.status(id))?.cutThrough ?? Number.NaN;
}

test('a witness that runs out of space stops accepting and does not truncate its log', {
  skip: noSmallDisk(),
}, async (t) => {
  const etcdPorts = await freePorts(3);
  const cluster = await start(t, etcdPorts);
  const kv = await connect({ endpoints: cluster.endpoints, timeoutMs: PATIENCE_MS });
  t.teardown(() => kv.close());
  const leader = await cluster.leader();
  const away = leader === 1 ? 2 : 1;

  // While all replicas run, the witness truncates its log like the others. It has no state, so it must not report a
  // state divergence.
  await Promise.all(Array.from({ length: BEFORE }, (_, i) => kv.put(`before ${i}`, 'small')));
  const cutsAll = async (): Promise<true | undefined> =>
    (await cutThrough(cluster, WITNESS)) > BEFORE - 4 * SNAPSHOT_SLOTS || undefined;
  await cluster.waitFor('the witness to cut', cutsAll);
  t.notMatch(cluster.log(WITNESS), /state-diverged/);
  await cluster.kill(away);
  const chosenBefore = (await cluster.status(leader))?.chosenThrough ?? 0;

  const acknowledged: string[] = [];
  const stopped = async (): Promise<boolean> => (await cluster.status(WITNESS))?.role === 'stopped';
  for (let refused = false; !refused && acknowledged.length < VALUES_MAX;) {
    const key = `key ${acknowledged.length}`;
    try {
      await kv.put(key, VALUE, { timeoutMs: REFUSED_MS });
      acknowledged.push(key);
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
      // The witness has a reserve of disk space, so that one failed write need not mean that it has stopped.
      refused = await stopped();
    }
  }
  t.comment(`${acknowledged.length} values of ${VALUE.length / 1024} KiB on a disk of ${DISK_MB} MiB`);
  t.ok(acknowledged.length > 2 * SNAPSHOT_SLOTS, 'its log had slots that it could have cut');
  t.match(await cluster.status(WITNESS), {
    role: 'stopped',
    reason: /its log failed/,
    roomLeftBytes: Number,
  });
  await cluster.waitLogged(WITNESS, /log-out-of-space/);
  /** The alarms that the other replica reports to etcd clients. */
  const alarms = async (): Promise<unknown> => {
    const url = `http://127.0.0.1:${etcdPorts[leader - 1]}/v3/maintenance/alarm`;
    return ((await (await fetch(url, { method: 'POST', body: '{}' })).json()) as { alarms?: unknown }).alarms;
  };
  t.match(await cluster.waitFor('the alarm', alarms), [{ memberID: String(WITNESS), alarm: 'NOSPACE' }]);
  for (const id of [leader, WITNESS])
    t.ok(
      (await cutThrough(cluster, id)) <= chosenBefore,
      `replica ${id} cut no slot that the absent replica lacks`,
    );

  mount(cluster.dataDir(WITNESS), `remount,size=${ENLARGED_MB}m`);
  await cluster.waitFor('the witness to go on', async () => !(await stopped()) || undefined);
  await kv.put('after', 'there is room again');
  t.ok((await cutThrough(cluster, WITNESS)) <= chosenBefore, 'the slots that it accepted are still there');

  // The leader, the only other replica with all writes, is lost permanently. The witness has to supply them.
  await cluster.kill(leader);
  cluster.wipe(leader);
  await cluster.start(away);
  t.equal((await kv.get('after'))?.text(), 'there is room again');
  const missing: string[] = [];
  for (const key of acknowledged) if ((await kv.get(key))?.text() !== VALUE) missing.push(key);
  t.same(missing, []);
  t.equal((await cluster.status(away))?.role, 'leader', 'a witness never leads');
});
