/**
 * A replica whose disk is full, on a real small disk: an alarm is raised while it runs on its disk reserve, and once
 * the reserve is exhausted its vote no longer counts toward a quorum.
 */
import { execFileSync } from 'node:child_process';
import { closeSync, mkdirSync, openSync, rmSync, writeSync } from 'node:fs';
import path from 'node:path';
import { connect } from '@kvd/client';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { kvctlBin, runProgram, TestCluster } from '../support/cluster.js';

/** Enough space for the reserve and a little more. */
const DISK_MB = 110;
const CHUNK = Buffer.alloc(64 * 1024);

/** The reason why a small disk cannot be created here, or false if it can. */
function noSmallDisk(): string | false {
  if (process.platform !== 'linux') return 'a small disk can only be made on Linux here';
  return process.getuid?.() === 0 ? false : 'mounting a small tmpfs takes root';
}

/** Writes to the file until the disk is full. */
function fill(file: string): void {
  const handle = openSync(file, 'a');
  try {
    for (;;) writeSync(handle, CHUNK);
  } catch (error) {
    if (!(error instanceof Error && 'code' in error && error.code === 'ENOSPC')) throw error;
  } finally {
    closeSync(handle);
  }
}

test('a member is not removed if the remaining quorum would need the vote of a replica with a full disk', {
  skip: noSmallDisk(),
}, async (t) => {
  const cluster = new TestCluster(await freePorts(3), { replicas: 3 });
  const disk = cluster.dataDir(3);
  mkdirSync(disk);
  execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${DISK_MB}m`, 'tmpfs', disk], { stdio: 'pipe' });
  t.teardown(async () => {
    execFileSync('umount', ['-l', disk], { stdio: 'pipe' });
    await cluster.close();
  });
  await Promise.all(cluster.ids.map((id) => cluster.start(id)));
  await cluster.waitReady();
  const kv = await connect({ endpoints: cluster.endpoints });
  t.teardown(() => kv.close());
  const kvctl = (...words: string[]): ReturnType<typeof runProgram> =>
    runProgram(kvctlBin, [...words, '--endpoints', cluster.endpoints.join(',')]);
  const other = (await cluster.leader()) === 1 ? '2' : '1';

  const filler = path.join(disk, 'filler');
  fill(filler);
  const value = 'x'.repeat(64 * 1024);
  const livesOnReserve = async (): Promise<true | undefined> => {
    await kv.put('a', value);
    return 'roomLeftBytes' in ((await cluster.status(3)) ?? {}) || undefined;
  };
  await cluster.waitFor('the reserve to be used', livesOnReserve);
  t.match((await kvctl('status')).stdout, /alarm: The disk of replica 3 is full: \d+ MiB are left/);

  const hasStopped = async (): Promise<true | undefined> => {
    fill(filler);
    await kv.put('a', value);
    return (await cluster.status(3))?.role === 'stopped' || undefined;
  };
  await cluster.waitFor('its log to fail', hasStopped);
  const plan = await kvctl('member', 'plan', 'remove', other);
  t.equal(plan.code, 1);
  t.match(plan.stdout, /REFUSED: it would leave no quorum: 1 of 2 voters can vote now/);
  const refused = await kvctl('member', 'remove', other);
  t.match(refused, { code: 4, stderr: /it would leave no quorum/ });
  await kv.put('b', 'the cluster goes on');

  rmSync(filler);
  await cluster.waitFor('it to vote', async () => (await cluster.status(3))?.ready || undefined);
  t.equal((await kvctl('member', 'plan', 'remove', other)).code, 0);
});
