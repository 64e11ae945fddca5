/** The archiver of `kvctl archive run` learns of erasures from a fake replica, which serves a state in memory. */
import { encodeCommand, NO_ORIGIN, versionOf } from '@kvd/store-protocol';
import { ArchiveDirectory, Archiver, encodeLogItem, LOG_MAGIC, type LogItem } from '@kvd/archive';
import { openArchivedStore, readStoreArchive } from '@kvd/recovery';
import { type Test, test } from 'tap';
import { until } from '../../../../test/support/kvd-process.js';
import {
  CLUSTER,
  erase,
  filesWith,
  follow,
  type Followed,
  HOUR,
} from '../../../store/recovery/test/archive/followed.js';
import { put } from '../../../store/state/test/helpers.js';
import { createReplicaClient } from '../src/archive/replica-client.js';
import { serve } from './serve.js';

/** An archive whose base backup and log have the secret. */
async function archiveWithSecret(t: Test): Promise<Followed> {
  const followed = await follow(t, versionOf('erasure'));
  await followed.do(5, HOUR, [put('p/1', 'SECRET'), put('other', '1')]);
  await followed.base(HOUR);
  await followed.save(HOUR);
  return followed;
}

/**
 * Runs the archiver until it reports `lastEvent`, and returns all events. The other member is down, unless `hasPeer` is
 * false. The first streams that may start anywhere start at `laggingSlots`, as those of a lagging replica would.
 */
async function archiveUntil(
  t: Test,
  followed: Followed,
  cutThrough: number,
  lastEvent: string,
  { hasPeer = true, laggingSlots = [] as number[] } = {},
) {
  const { state, log } = followed;
  const backup = await followed.backup(HOUR + 9);
  const down = await serve(t, (request) => request.destroy());
  const address = await serve(t, (request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? '', 'http://replica');
    const status = {
      id: 1,
      role: 'leader',
      ready: true,
      clusterId: CLUSTER,
      members: hasPeer ? [{ id: 2, address: down }] : [],
    };
    if (request.method === 'POST') return void response.writeHead(405).end();
    if (pathname === '/v1/status')
      return void response.end(JSON.stringify({ ...status, cutThrough, chosenThrough: log.length }));
    response.setHeader('Content-Type', 'application/octet-stream');
    if (pathname === '/v1/snapshot') return void response.end(backup);
    const send = (item: LogItem): boolean => response.write(encodeLogItem(item));
    const firstSlot = Number(searchParams.get('from') ?? laggingSlots.shift() ?? log.length + 1);
    const origin = { type: 'origin', clusterId: CLUSTER, replicaId: 1, version: '1' } as const;
    response.write(LOG_MAGIC);
    send({ ...origin, firstSlot });
    for (const [i, value] of log.slice(firstSlot - 1).entries())
      send({ type: 'entry', slot: firstSlot + i, value });
    send({ type: 'state', slot: log.length, revision: state.revision, stateHash: state.stateHash });
    // A new origin makes the archiver write its segment at once.
    send({ ...origin, firstSlot: log.length + 1 });
    const heartbeats = setInterval(() => send({ type: 'complete', agoMs: 0 }), 10);
    response.once('close', () => clearInterval(heartbeats));
  });
  const stop = new AbortController();
  const events: string[] = [];
  const outstandingAt: string[] = [];
  const directory = new ArchiveDirectory(followed.folder.path);
  const { signal } = stop;
  const keepMs = Number.POSITIVE_INFINITY;
  const report = async (event: string): Promise<void> => {
    events.push(event);
    if (store.purges.metrics.isPurgeOutstanding) outstandingAt.push(event);
  };
  const store = await openArchivedStore(directory, { signal, report, keepMs, purgeWithinMs: 0 });
  // The first maintenance begins together with the base snapshot, and ends after it.
  const read: typeof store.read = async () => {
    const found = await store.read(directory);
    if (events.includes('following'))
      await until(async () => events.includes('base') || events.includes(lastEvent), 'the base snapshot');
    return found;
  };
  const archiver = await Archiver.open(directory, {
    client: createReplicaClient({ timeoutMs: 10_000, tls: null }),
    endpoints: [address],
    signal,
    keepMs,
    report,
    openService: async () => ({ ...store, read }),
  });
  const running = archiver.run();
  try {
    await until(
      async () => events.includes(lastEvent),
      `the event ${lastEvent}`,
      () => events.join(),
    );
  } finally {
    stop.abort();
    await running;
  }
  return { events, outstandingAt, metrics: { ...archiver.metrics, ...store.purges.metrics } };
}

test('erasures in the log share one base backup and one purge', async (t) => {
  const followed = await archiveWithSecret(t);
  await followed.do(5, HOUR + 1, [put('q/1', 'SECRET'), erase('p/')]);
  await followed.do(5, HOUR + 2, [erase('q/')]);
  const { events, outstandingAt, metrics } = await archiveUntil(t, followed, 0, 'purged');
  t.same(events, ['following', 'erasure', 'base', 'purged']);
  t.same(outstandingAt, ['following', 'erasure', 'base']);
  t.match(metrics, { purgedThrough: 2, gaps: 0 });
  t.same(filesWith(followed.folder.path, 'SECRET'), []);
});

test('an archiver whose next slot was purged reports the gap, and keeps the points before it', async (t) => {
  const followed = await archiveWithSecret(t);
  await followed.do(5, HOUR + 1, [erase('p/')]);
  const { events, metrics } = await archiveUntil(t, followed, 3, 'purged', { hasPeer: false });
  t.same(events, ['gap', 'following', 'base', 'purged']);
  t.match(metrics, { purgedThrough: 1, gaps: 1, isPurgeOutstanding: false });
  t.same(filesWith(followed.folder.path, 'SECRET'), []);
  t.equal((await readStoreArchive(new ArchiveDirectory(followed.folder.path))).windows.length, 2);
});

test('after a gap, a lagging replica does not bring back the slots that the archive has purged', async (t) => {
  const followed = await archiveWithSecret(t);
  await followed.do(5, HOUR + 1, [erase('p/')]);
  await archiveUntil(t, followed, 0, 'purged');
  await followed.do(5, HOUR + 2, [put('other', '2')]);
  const laggingSlots = [2];
  const { events } = await archiveUntil(t, followed, 4, 'base', { hasPeer: false, laggingSlots });
  t.same(filesWith(followed.folder.path, 'SECRET'), []);
  t.same(events, ['gap', 'waiting', 'following', 'base']);
});

for (const losses of [1, 2])
  test(`a lagging replica does not bring back purged slots after the base backup was lost ${losses} times`, async (t) => {
    const followed = await archiveWithSecret(t);
    const loseBases = async () =>
      followed.folder.remove((await followed.folder.list()).bases.map(({ name }) => name));
    await followed.do(5, HOUR + 1, [erase('p/')]);
    // The purge then deletes only log segments.
    if (losses === 2) await loseBases();
    await archiveUntil(t, followed, 0, 'purged');
    await loseBases();
    await archiveUntil(t, followed, 0, 'base', { hasPeer: false, laggingSlots: [2] });
    t.same(filesWith(followed.folder.path, 'SECRET'), []);
  });

test('an erase command that was rejected costs no recovery points', async (t) => {
  const followed = await archiveWithSecret(t);
  const origin = { ...NO_ORIGIN, session: 999, sequence: 1, lowestUnanswered: 1 };
  const command = encodeCommand({ type: 'erase', origin, target: { type: 'key', key: Buffer.from('p/1') } });
  await followed.do(5, HOUR + 1, [{ type: 'noted', principal: '', reason: 'no such session', command }]);
  const { metrics } = await archiveUntil(t, followed, 0, 'nothing-erased');
  t.match(metrics, { purgedThrough: 0, isPurgeOutstanding: false });
  t.same(
    (await followed.folder.list()).bases.map(({ slot }) => slot),
    [2],
  );
});
