/** Clients of a log whose history changes: a rolling upgrade, a restore and a recovery. */
import type * as library from '@kvd/log-library';
import { recoverLog, replayLog, restoreLog } from '@kvd/log-library';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { peersOf, until } from '../support/kvd-process.js';
import { PREVIOUS_RELEASE, releasedLogLibrary } from '../support/released.js';
import { ClientLogs, PATIENT, Recorder } from './support/client-logs.js';

test('while a member runs the previous release, only the commands of connectLog() are refused', async (t) => {
  const logs = new ClientLogs(t);
  const old: typeof library = await import(releasedLogLibrary(PREVIOUS_RELEASE));
  const peers = peersOf(await freePorts(3));
  const open = (id: number) => logs.openOne({ id, peers }, String(id));
  const machine = { apply: () => 0, snapshot: () => [], restore: () => undefined };
  const [first, second, third] = await Promise.all([
    open(1),
    open(2),
    old.openLog({ id: 3, peers, data: logs.path('3'), machine, log: () => undefined }),
  ]);
  t.teardown(() => third.close());
  for (const log of [first, second, third]) await log.read(() => undefined, PATIENT);
  const client = await logs.connect(first);
  await t.rejects(client.submit('a'), {
    code: 'KVD_LEVEL_TOO_LOW',
    outcome: 'not-done',
    message: /replica 3/,
  });
  const headers = { 'Kvd-Timeout-Ms': '60000' };
  const response = await fetch(`http://${first.address}/v1/log/commands`, {
    method: 'POST',
    body: '"b"',
    headers,
  });
  t.strictSame(await response.json(), { result: 1 });
  t.equal(await client.query('count'), 1);
  t.match(await client.entries({ from: 1 }).next(), { value: { command: 'b' } });
  await third.close();
  const isAbsent = async (log: library.Log) => (await log.status()).members[2]?.connected === false;
  await until(async () => (await isAbsent(first)) && isAbsent(second), 'the end of the old member');
  await client.query('count');
  await t.rejects(client.submit('c', { timeoutMs: 2_000 }), { code: 'KVD_UNAVAILABLE', outcome: 'not-done' });
  const waiting = client.submit('d');
  await first.removeMember(3, PATIENT);
  t.equal(await waiting, 2, 'a command waits for a member that may be in the middle of its upgrade');
});

const NEW_CLUSTERS: Record<string, { make: (data: string) => Promise<string>; commands: string[] }> = {
  'a replay with skip': {
    async make(data) {
      const replay = await replayLog({ data, machine: new Recorder(), skip: [2] });
      await restoreLog({ from: await replay.backup(), data: `${data}-new` });
      return `${data}-new`;
    },
    commands: ['a', 'c'],
  },
  'a replay that ends inside a batch': {
    async make(data) {
      const replay = await replayLog({ data, machine: new Recorder(), toIndex: 2 });
      await restoreLog({ from: await replay.backup(), data: `${data}-new` });
      return `${data}-new`;
    },
    commands: ['a', 'b'],
  },
  'a recovery': {
    async make(data) {
      await recoverLog({ data });
      return data;
    },
    commands: ['a', 'b', 'c'],
  },
};

for (const [name, { make, commands }] of Object.entries(NEW_CLUSTERS))
  test(`after ${name}, a client of the former cluster cannot use its session`, async (t) => {
    const logs = new ClientLogs(t);
    const former = await logs.openOne({ retainBytes: 2 ** 30 });
    const client = await logs.connect(former);
    await Promise.all(['a', 'b', 'c'].map((command) => client.submit(command)));
    const listen = former.address ?? '';
    await former.close();
    const log = await logs.openOne({ data: await make(logs.path('1')), listen }, 'new');
    await t.rejects(client.submit('stale'), { code: 'KVD_WRONG_CLUSTER', outcome: 'not-done' });
    t.equal(await (await logs.connect(log)).submit('fresh'), commands.length + 1);
    t.strictSame(logs.machines.get(log)?.commands, [...commands, 'fresh']);
  });
