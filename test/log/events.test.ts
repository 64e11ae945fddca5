/** emit() and events(), at a replica, through a client, over HTTP and with kvctl. */
import { spawnSync } from 'node:child_process';
import { cpSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import {
  type ApplyContext,
  type ClientsOptions,
  type CommandEvents,
  type Log,
  Rejection,
  recoverLog,
  replayLog,
  restoreLog,
} from '@kvd/log-library';
import t, { type Test } from 'tap';
import { kvctlBin, runProgram } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { ClientLogs, PATIENT } from './support/client-logs.js';

interface Command {
  readonly events?: readonly unknown[];
  readonly trades?: number;
  readonly wrap?: unknown;
  readonly add?: number;
  readonly reject?: true;
}

class Emitter {
  total = 0;
  /** Stands for a program whose events differ between replicas or releases. */
  constructor(private readonly mark?: unknown) {}

  apply({ events = [], trades = 0, wrap, add, reject }: Command, { emit }: ApplyContext): void {
    for (const event of events) emit(event);
    for (let trade = 0; trade < trades; trade++) emit({ trade, note: 'x'.repeat(30) });
    if (wrap !== undefined) emit({ zero: -0, in: [{ wrap }], again: wrap });
    if (this.mark !== undefined) emit(this.mark);
    if (reject) throw new Rejection('no');
    if (add !== undefined) emit((this.total += add));
  }

  snapshot = () => [Buffer.from(String(this.total))];

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    this.total = Number(Buffer.concat(await Array.fromAsync(chunks)));
  }
}

const clients: ClientsOptions = {
  check: () => true,
  events(event) {
    if (event === 'poison') throw new Error('a secret');
    return event !== 'hidden';
  },
};

const brief = (items: readonly CommandEvents[]) => items.map(({ index, events }) => [index, ...events]);
const readAll = async (source: Pick<Log, 'events'>, from = 1) =>
  brief(await Array.fromAsync(source.events({ from, follow: false })));

async function openOne(t: Test, options: object = {}) {
  const logs = new ClientLogs(t);
  const open = (more: object = {}, name?: string) =>
    logs.openOne({ machine: new Emitter(), clients, ...options, ...more }, name);
  return { logs, open, log: await open() };
}

async function overHttp(log: Log, query: string, headers = {}): Promise<string> {
  return (await fetch(`http://${log.address}/v1/log/events?${query}`, { headers })).text();
}

t.test('every way of reading gives the events of accepted commands that the filter allows', async (t) => {
  const { logs, log } = await openOne(t);
  const values = ['a', { bytes: Buffer.of(1) }];
  await log.submit({ events: values }, PATIENT);
  await t.rejects(log.submit({ events: ['never'], reject: true }), { code: 'KVD_REJECTED' });
  for (const events of [[], ['hidden'], ['hidden', 'b']])
    await log.submit({ events }, { id: events.join() || 'none' });
  await log.submit({ events: ['hidden', 'b'] }, { id: 'hidden,b' });
  t.strictSame(await readAll(log), [
    [1, ...values],
    [4, 'hidden'],
    [5, 'hidden', 'b'],
  ]);
  const client = await logs.connect(log);
  t.strictSame(await readAll(client), [
    [1, ...values],
    [5, 'b'],
  ]);
  t.strictSame(await readAll(client, 6), []);
  t.match(
    await overHttp(log, 'follow=false'),
    /^id: 1\ndata: {"index":1,"timeMs":\d+,"events":\["a",{"bytes":"AQ=="}\]}\n\n/m,
  );
  t.strictSame((await overHttp(log, 'from=1&follow=false', { 'Last-Event-ID': '1' })).match(/^id: .*/gm), [
    'id: 5',
  ]);
  const { stdout } = await runProgram(kvctlBin, [
    '--endpoints',
    log.address ?? '',
    '--timeout',
    '60000',
    'log',
    'events',
    '--from',
    '2',
    '--to-end',
  ]);
  t.match(stdout, /^5\t\S.*\t"b"\n$/);

  const follower = client.events({ from: 6 });
  await log.submit({ events: ['c'] });
  await log.submit({ events: ['poison'] });
  t.match((await follower.next()).value, { index: 6, events: ['c'] });
  await t.rejects(follower.next(), {
    code: 'KVD_FORBIDDEN',
    message: /^clients.events has thrown(?!.*secret)/,
  });
  await client.submit({ events: ['d'] });
  t.strictSame(await readAll(client, 8), [[8, 'd']], 'a filter that throws ends only its reader');
});

t.test('without a filter, no client gets events', async (t) => {
  const { logs, log } = await openOne(t, { clients: { check: () => true } });
  await t.rejects(readAll(await logs.connect(log)), { code: 'KVD_FORBIDDEN' });
  t.match(await overHttp(log, 'from=1'), 'KVD_FORBIDDEN');
  await t.rejects(log.events({ from: 0 }).next(), { code: 'KVD_BAD_REQUEST' });
});

t.test(
  'an event is encoded at the call, only during apply(), and one that cannot be stops the replica',
  async (t) => {
    let emitLater: ApplyContext['emit'] = () => undefined;
    const apply = (command: unknown, context: ApplyContext) => {
      const event = { command };
      (emitLater = context.emit)(command === 'map' ? new Map() : event);
      event.command = 'changed';
      return context;
    };
    const { log } = await openOne(t, { machine: Object.assign(new Emitter(), { apply }) });
    t.strictSame(Object.keys((await log.submit('a', PATIENT)) as object), ['index', 'timeMs', 'version']);
    t.throws(() => emitLater(1), /only while apply\(\) runs/);
    t.strictSame(await readAll(log), [[1, { command: 'a' }]]);
    const failure = new Promise((resolve) => log.once('error', resolve));
    await t.rejects(log.submit('map'));
    t.match(await failure, { code: 'KVD_MACHINE_FAILED', message: /the event contains/ });
  },
);

t.test(
  '100,000 events of one command, and an event around the largest command, reach every reader',
  async (t) => {
    const { logs, log } = await openOne(t);
    const live = log.events({ from: 1 }).next();
    const wrap = Array.from({ length: 400_000 }, () => 1);
    await log.submit({ trades: 100_000 }, PATIENT);
    await log.submit({ wrap }, PATIENT);
    t.equal((await live).value?.events.length, 100_000);
    const [trades, wrapped] = await readAll(await logs.connect(log));
    t.match([trades?.length, trades?.at(-1)], [100_001, { trade: 99_999 }]);
    t.equal(JSON.stringify(wrapped?.[1]), JSON.stringify({ zero: 0, in: [{ wrap }], again: wrap }));
    const messages = (await overHttp(log, 'follow=false')).match(/(?<=^data: ).*/gm) ?? [];
    t.strictSame(
      messages.map((text) => (JSON.parse(text) as CommandEvents).events.length),
      [100_000, 1],
    );
  },
);

t.test(
  'an index has the same events at every replica, although their programs differ, and through a failover',
  async (t) => {
    const logs = new ClientLogs(t);
    const [leader, second, third] = await logs.openCluster((id) => ({
      machine: new Emitter(id) as never,
      clients,
    }));
    const client = await logs.connect(leader);
    const consumer = client.events({ from: 1 });
    await client.submit({});
    const seen = [(await consumer.next()).value as CommandEvents];
    await leader.close();
    await client.submit({});
    seen.push((await consumer.next()).value as CommandEvents);
    t.equal(seen[0]?.events[0], leader.id);
    for (const log of [second, third]) {
      await log.read(() => undefined, PATIENT);
      t.strictSame(await readAll(log), brief(seen));
    }
  },
);

t.test(
  'events outlast snapshots and restarts by default, and a reader is told if some are gone',
  async (t) => {
    const { log, open } = await openOne(t, { snapshotSlots: 2, alpha: 2 });
    for (let count = 0; count < 10; count++) await log.submit({ add: 1 }, PATIENT);
    await log.close();
    const reopened = await open();
    t.equal((await readAll(reopened)).length, 10);
    await reopened.close();

    const forgetful = await open({ retainBytes: 0 });
    const padding = 'x'.repeat(1_000_000);
    await until(async () => {
      await forgetful.submit({ padding }, PATIENT);
      return (await forgetful.status()).firstIndex > 12;
    }, 'the truncation');
    await forgetful.submit({ add: 1 });
    await t.rejects(readAll(forgetful, 10), { code: 'KVD_COMPACTED' });
    t.match(await readAll(forgetful, 11), [[Number, 11]], 'commands without events may be gone');
  },
);

t.test(
  'a replay gives the events again, and a restore refuses the positions that it has undone',
  async (t) => {
    const { logs, log, open } = await openOne(t);
    for (const command of [{ add: 1 }, { add: 2 }, { events: ['same'] }, { add: 4 }])
      await log.submit(command, PATIENT);
    await log.close();
    const replayed: unknown[] = [];
    const data = logs.path('1');
    const replay = await replayLog({
      data,
      machine: new Emitter(),
      skip: [2],
      onApplied: ({ index, events }) => replayed.push([index, ...events]),
    });
    t.strictSame(replayed, [
      [1, 1],
      [3, 'same'],
      [4, 5],
    ]);
    t.match(replay.changed, [{ index: 4, before: { events: [7] }, after: { events: [5] } }]);
    await restoreLog({ from: await replay.backup(), data: logs.path('skipped') });
    const skipped = await open({}, 'skipped');
    const position = await skipped.read(({ index }) => index, PATIENT);
    await skipped.submit({ add: 1 });
    for (const from of [4, 5]) await t.rejects(readAll(skipped, from), { code: 'KVD_COMPACTED' });
    t.strictSame(await readAll(skipped, position + 1), [[position + 1, 6]]);

    const earlier = await replayLog({ data, machine: new Emitter(), toIndex: 2 });
    await restoreLog({ from: await earlier.backup(), data: logs.path('earlier') });
    const restored = await open({}, 'earlier');
    await restored.submit({ add: 1 }, PATIENT);
    for (const from of [2, 5]) await t.rejects(readAll(restored, from), { code: 'KVD_COMPACTED' });
    t.match(await readAll(restored, 3), [[Number, 4]]);
  },
);

t.test('a machine with its own storage loses no event if it dies right after its commit', async (t) => {
  const logs = new ClientLogs(t);
  const program = path.join(import.meta.dirname, 'support/emitting-replica.mjs');
  const run = (name: string, killAt: number, ...flags: string[]) =>
    spawnSync(process.execPath, [program, logs.path(name), String(killAt), ...flags], { encoding: 'utf8' });
  for (const [restores, ...flags] of [[1], [0, 'transactions']] as const) {
    const name = `${restores}`;
    t.equal(run(name, 1, ...flags).signal, 'SIGKILL');
    t.strictSame(JSON.parse(run(name, -1, ...flags).stdout), { restores, totals: [1, 2, 3] });
    t.strictSame(JSON.parse(run(name, -1, ...flags).stdout), { restores: 0, totals: [1, 2, 3, 4, 5] });
  }

  cpSync(logs.path('1'), logs.path('older'), { recursive: true });
  run('1', -1);
  rmSync(logs.path('1'), { recursive: true });
  cpSync(logs.path('older'), logs.path('1'), { recursive: true });
  t.match(run('1', -1).stderr, 'do not belong together');
  t.match(
    readFileSync(logs.path('1.json'), 'utf8'),
    '"total":7',
    'storage that is ahead of the log is not restored',
  );
});

t.test('an event can contain a command with any field names, beside values that JSON lacks', async (t) => {
  const { logs, log } = await openOne(t);
  const wrap = { '\ud800': [1], [`\uFEFF${'x'.repeat(70)}`]: { '\udc00': 2 } };
  const client = await logs.connect(log);
  await client.submit({ wrap });
  t.strictSame(await readAll(client), [[1, { zero: -0, in: [{ wrap }], again: wrap }]]);
});

t.test('a recovery keeps the unpublished events of a machine with its own storage', async (t) => {
  const data = new ClientLogs(t).path('1');
  const program = path.join(import.meta.dirname, 'support/emitting-replica.mjs');
  const run = (killAt: number) =>
    spawnSync(process.execPath, [program, data, String(killAt), 'transactions'], { encoding: 'utf8' });
  t.equal(run(1).signal, 'SIGKILL');
  await recoverLog({ data });
  t.strictSame(JSON.parse(run(-1).stdout), { restores: 0, totals: [1, 2, 3] });
});

t.test('a cluster from a replay refuses a consumer that lacks events from before its base', async (t) => {
  const { logs, log, open } = await openOne(t);
  for (const add of [1, 2]) await log.submit({ add }, PATIENT);
  await readAll(log);
  const replay = await replayLog({ backup: await log.backup(), machine: new Emitter() });
  await restoreLog({ from: await replay.backup(), data: logs.path('restored') });
  const restored = await open({}, 'restored');
  await restored.submit({ add: 4 }, PATIENT);
  await t.rejects(readAll(restored, 2), { code: 'KVD_COMPACTED' });
  t.match(await readAll(restored, 3), [[Number, 7]]);
});

t.test('with default options, a consumer continues after an hour of 100 commands a second', async (t) => {
  const { logs, log, open } = await openOne(t);
  const [commands, inFlight] = [360_000, 1_000];
  // Together, that is several times what a log without events keeps.
  const command = { events: ['x'.repeat(300)] };
  for (let sent = 0; sent < commands; sent += inFlight)
    await Promise.all(Array.from({ length: inFlight }, () => log.submit(command, PATIENT)));
  await log.close();
  const client = await logs.connect(await open());
  let next = 1;
  for await (const { index } of client.events({ from: 1, follow: false })) if (index === next) next += 1;
  t.equal(next - 1, commands);
});
