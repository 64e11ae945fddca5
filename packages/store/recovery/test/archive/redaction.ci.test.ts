/** After any number of purges, each revision is restored as the cluster had it, except for what was erased later. */
import { CLUSTER_VERSION, type Command, type Entry, NO_ORIGIN, type TxnOperation } from '@kvd/store-protocol';
import type { KvState } from '@kvd/state';
import { cpSync } from 'node:fs';
import t, { test } from 'tap';
import { useSmallCache } from '../../../data-directory/test/disk-stubs.js';
import {
  bytes,
  call,
  del,
  delRange,
  keyed,
  put,
  putAll,
  randomFrom,
  scanAll,
  scratch,
  text,
} from '../../../state/test/helpers.js';
import { checkStoreArchive } from '../../src/archive/archive.js';
import { restoreFromArchive, unpurgedErasures } from '../../src/archive/point-in-time.js';
import { reapplyErasures, restorePointOf } from '../../src/erasure/reapply-erasures.js';
import { erase, filesWith, follow, type Followed, HOUR } from './followed.js';

useSmallCache(t);

const txn = (...success: TxnOperation[]) =>
  ({ type: 'txn', origin: NO_ORIGIN, compares: [], success, failure: [] }) as const;
const putOp = (key: string, value: string, more = {}): TxnOperation => ({
  type: 'put',
  key: bytes(key),
  value: bytes(value),
  lease: 0,
  ...more,
});
const lineOf = ({ key, value, ...rest }: Entry): string =>
  `${text(key)}=${text(value)} ${JSON.stringify(rest)}`;

async function restoredLines(
  { folder }: Followed,
  target: { revision: number } | { atMs: number },
): Promise<string[]> {
  const restored = await restoreFromArchive(folder.path, target);
  const { state, wallMs } = restored;
  try {
    await reapplyErasures(
      state,
      restorePointOf(state, wallMs),
      (await unpurgedErasures(folder.path, state.appliedThrough)).erasures,
    );
    return (await scanAll(state)).map(lineOf);
  } finally {
    await restored.close();
  }
}

test('repeated purges keep every revision and time of all other keys', async (t) => {
  const random = randomFrom(7);
  const pick = <T>(choices: readonly T[]): T => choices[Math.floor(random() * choices.length)] as T;
  const followed = await follow(t, CLUSTER_VERSION);
  const { state, folder } = followed;
  const written: { key: string; value: string }[] = [];
  const write = (): Command[] => {
    const key = pick(['a/', 'b/', 'c/']) + pick(['1', '2']);
    const value = `value-${written.length}.`.padEnd(pick([0, 600]), 'x');
    written.push({ key, value });
    const compares = [{ key: bytes(key), target: 'value', comparison: '=', value: bytes(value) }] as const;
    const dependent = { ...txn({ type: 'get', key: bytes(key) }, putOp('matched', key)), compares };
    return [put(key, value), ...pick([[], [del(key)], [keyed(`request-${written.length}`, dependent)]])];
  };
  const expected = new Map<number, string[]>();
  const revisionAt = new Map<number, number>();
  let nowMs = HOUR;
  const run = async (commands: readonly Command[]): Promise<void> => {
    const before = state.revision;
    nowMs += 1_000;
    await followed.do(5, nowMs, commands);
    revisionAt.set(nowMs + 500, state.revision);
    for (let revision = before + 1; revision <= state.revision; revision += 1)
      expected.set(revision, (await scanAll(state, { revision })).map(lineOf));
  };

  await followed.base(nowMs);
  for (const prefix of ['a/', 'b/', 'a/']) {
    await run([...write(), ...write()]);
    for (const [revision, lines] of expected)
      expected.set(
        revision,
        lines.filter((line) => !line.startsWith(prefix)),
      );
    await run([erase(prefix)]);
    const erased = written.filter(({ key }) => key.startsWith(prefix));
    await run(write());
    t.match(await followed.purge(nowMs + 500), { type: 'purged', losses: { length: 0 } });
    t.same(
      erased.flatMap(({ value }) => filesWith(folder.path, value)),
      [],
    );
  }

  for (const [revision, lines] of expected)
    t.same(await restoredLines(followed, { revision }), lines, `revision ${revision}`);
  for (const [atMs, revision] of revisionAt)
    t.same(await restoredLines(followed, { atMs }), expected.get(revision), `time ${atMs}`);
  const { windows, bases, segments, damagedFiles } = await checkStoreArchive(folder, () => undefined);
  t.same(
    [windows, bases, segments, damagedFiles].map(({ length }) => length),
    [1, 2, 1, 0],
    'purges add no files',
  );
});

test('a redacted point has the same leases, journals, jobs and settings as a replay of the log', async (t) => {
  const followed = await follow(t, CLUSTER_VERSION);
  const job = {
    type: 'enqueue',
    queue: 'q',
    data: bytes('1'),
    id: '',
    delayMs: 0,
    attempts: 1,
    backoffMs: 1,
  } as const;
  const append = txn({ type: 'append', journal: 'j', value: bytes('v') });
  await followed.base(HOUR);
  await followed.do(5, HOUR + 1, [
    ...[1, 2].flatMap((lease): Command[] => [
      { type: 'lease-grant', origin: NO_ORIGIN, ttlMs: 5_000, id: BigInt(lease) },
      txn(putOp(`leased/${lease}`, 'v', { lease })),
    ]),
    txn(putOp('expiring', 'v', { ttlMs: 1_000 })),
    append,
    txn(job),
    ...[0, 1, 2].map((part) => putAll(Array.from({ length: 100 }, (_, i) => `bulk/${part}/${i}`))),
  ]);
  await followed.do(5, HOUR + 2, [{ type: 'set-retention', origin: NO_ORIGIN, keepRevisions: 7, keepMs: 0 }]);
  await followed.do(5, HOUR + 9_000, [
    { type: 'expire-leases', leases: [1, 2] },
    put('expiring', 'again'),
    delRange('bulk/', 'bulk0'),
    append,
  ]);
  followed.mark();
  await followed.save(HOUR + 9_000);
  const original = scratch(t);
  cpSync(followed.folder.path, original, { recursive: true });
  const lastRevision = followed.state.revision;
  t.equal(lastRevision, 14);
  await followed.do(5, HOUR + 9_001, [erase('nothing/')]);
  await followed.purge(HOUR + 9_001);

  const summaryOf = ({ model }: KvState) => [
    model.contentHash().toString(),
    model.revision,
    model.clusterMs,
    model.retention,
  ];
  for (let revision = 1; revision <= lastRevision; revision += 1) {
    const replayed = await restoreFromArchive(original, { revision });
    const redacted = await restoreFromArchive(followed.folder.path, { revision });
    t.same(summaryOf(redacted.state), summaryOf(replayed.state), `revision ${revision}`);
    t.match(redacted, { isRedacted: true, changedMs: replayed.changedMs });
    await call<void>((done) => redacted.state.scrub(done));
    await Promise.all([replayed.close(), redacted.close()]);
  }
});
