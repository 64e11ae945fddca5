/** A state in memory that is larger than the longest string of V8, with the snapshots of writeRecords(). */
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'tap';
import { freeAddress } from './support/counters.js';

const MIB = 1024 * 1024;
/** Each record has about 1 KB. */
const RECORDS_PER_COMMAND = 10_000;
const COMMANDS = 64;

interface Report {
  readonly size: number;
  readonly checksum: number;
  readonly restoredIndex: number;
}

test('over 600 MiB of state go through a snapshot, a restart and a new member', async (t) => {
  const root = mkdtempSync(path.join(tmpdir(), 'kvd-log-'));
  const kills: (() => Promise<unknown>)[] = [];
  t.teardown(async () => {
    await Promise.all(kills.map((kill) => kill()));
    rmSync(root, { recursive: true });
  });
  async function start(id: number, options: object) {
    // The log is truncated soon after a snapshot, so that a new member cannot replay it.
    const settings = { id, data: path.join(root, `${id}`), snapshotSlots: 200, alpha: 8, ...options };
    const program = path.join(import.meta.dirname, 'support/large-state.mjs');
    const child = fork(program, [JSON.stringify(settings)], { execArgv: ['--max-old-space-size=2048'] });
    const exited = once(child, 'exit');
    const kill = () => (child.kill('SIGKILL'), exited);
    kills.push(kill);
    const reply = async <T>(): Promise<T> => {
      const failure = exited.then(() => Promise.reject(new Error(`replica ${id} has exited`)));
      return (await Promise.race([once(child, 'message'), failure]))[0] as T;
    };
    await reply();
    return { kill, call: <T>(...message: unknown[]) => (child.send(message), reply<T>()) };
  }

  const listen = await freeAddress();
  const first = await start(1, { listen });
  for (let count = 0; count < COMMANDS; count++) await first.call('add', RECORDS_PER_COMMAND);
  for (let count = 0; count < 500; count++) await first.call('add', 0);
  const bytes = await first.call<number>('backupBytes');
  t.ok(bytes > 600 * MIB, `the snapshot has ${Math.round(bytes / MIB)} MiB`);
  while ((await first.call<number>('firstIndex')) <= COMMANDS) await first.call('add', 0);
  await first.call('add', 1);
  const { size, checksum } = await first.call<Report>('report');
  t.equal(size, COMMANDS * RECORDS_PER_COMMAND + 1);

  await first.kill();
  const restarted = await start(1, { listen, advertise: listen, join: listen });
  const wasRestored = (report: Report): void => {
    t.match(report, { size, checksum });
    t.ok(report.restoredIndex >= COMMANDS, 'all large commands came from a snapshot');
  };
  wasRestored(await restarted.call<Report>('report'));

  const second = await start(2, { listen: await freeAddress(), join: listen });
  await restarted.call('addMember', 2);
  wasRestored(await second.call<Report>('report'));
  await second.call('add', 1);
  t.match(await restarted.call<Report>('report'), { size: size + 1 });
});
