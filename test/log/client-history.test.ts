/** Clients of a log whose history changes: a rolling upgrade, a restore and a recovery. */
import type * as library from '@kvd/log-library';
import { recoverLog, replayLog, restoreLog } from '@kvd/log-library';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { peersOf } from '../support/kvd-process.js';
import { PREVIOUS_RELEASE, releasedLogLibrary } from '../support/released.js';
import { ClientLogs, PATIENT, Recorder } from './support/client-logs.js';

test('while a member runs the previous release, connectLog() submits, queries and reads entries', async (t) => {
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
  t.equal(await client.submit('a'), 1);
  t.equal(await client.query('count'), 1);
  t.match(await client.entries({ from: 1 }).next(), { value: { command: 'a' } });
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
