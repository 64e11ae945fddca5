/** After a restore or a recovery, an index that may have been seen never means another command. */
import {
  inspectLog,
  type Log,
  openLog,
  recoverLog,
  replayLog,
  restoreLog,
  storedEntries,
} from '@kvd/log-library';
import { type Test, test } from 'tap';
import { backupOf, collect, Digest, emptyDirectory, submitRange } from './support/closed-logs.js';
import { PATIENT, until } from './support/counter-logs.js';
import { freeAddress } from './support/counters.js';

type DigestLog = Log<string, number>;

const indexesFrom = async (log: DigestLog, from: number): Promise<number[]> =>
  (await collect(log.entries({ from, follow: false }))).map(({ index }) => index);

async function openIn(t: Test, data: string, options: object = {}): Promise<DigestLog> {
  const log = await openLog({ data, machine: new Digest(), retainBytes: 2 ** 20, ...options });
  t.teardown(() => log.close());
  return log;
}

async function restored(t: Test, from: Buffer[]): Promise<string> {
  const data = emptyDirectory(t);
  await restoreLog({ from, data });
  return data;
}

/** A backup at index 5 of a log that went on to index 10. */
async function oldBackup(t: Test): Promise<Buffer[]> {
  const log = await openIn(t, emptyDirectory(t));
  await submitRange(log, 1, 5);
  const backup = await backupOf(log);
  await submitRange(log, 6, 10);
  await log.close();
  return backup;
}

test('a reader that was past the restored point gets an error, and one at that point continues', async (t) => {
  const data = await restored(t, await oldBackup(t));
  const listen = await freeAddress();
  let log = await openIn(t, data, { listen });
  await t.rejects(indexesFrom(log, 11), { code: 'KVD_COMPACTED' }, 'before any new command');
  const following = log.entries({ from: 6 }).next();
  const first = await log.submit('new', { ...PATIENT, id: 'a' });
  t.ok(first > 1e15 && Number.isSafeInteger(first));
  t.match((await following).value, { index: first, command: 'new' });
  const expected = { code: 'KVD_COMPACTED', nextIndex: first, message: /restored or recovered to index 5;/ };
  await log.close();
  await t.rejects(collect(storedEntries({ data, from: 7 })), expected);
  t.match(await collect(storedEntries({ data, from: 6 })), { length: 1, 0: { index: first } });

  log = await openIn(t, data, { listen });
  await backupOf(log);
  await log.close();
  log = await openIn(t, data, { listen, join: listen });
  await t.rejects(indexesFrom(log, 7), expected, 'after a snapshot and a restart');
  t.strictSame(await indexesFrom(log, 6), [first]);
  t.equal(await log.submit('new', { ...PATIENT, id: 'a' }), first);

  const member = await openIn(t, emptyDirectory(t), { id: 2, listen: await freeAddress(), join: listen });
  const early = t.rejects(member.entries({ from: 11 }).next(), expected, 'at a member that has yet to join');
  await log.addMember(2);
  await early;
  t.equal(await member.submit('next', PATIENT), first + 1);
  await member.close();
  await log.close();
});

test('no two restores use the same index, whether of the same backup or of each other', async (t) => {
  const backup = await oldBackup(t);
  const seen: number[] = [];
  let latest = backup;
  for (const isOfOld of [true, true, false, false]) {
    const log = await openIn(t, await restored(t, isOfOld ? backup : latest));
    for (const lost of seen) await t.rejects(indexesFrom(log, lost + 1), { code: 'KVD_COMPACTED' });
    const kept = await log.submit('kept', PATIENT);
    t.ok(kept > Math.max(10, ...seen));
    latest = await backupOf(log);
    seen.push(await log.submit('lost', PATIENT));
    await log.close();
  }
});

test('restores whose clocks show the same time continue at different indexes', async (t) => {
  const backup = await oldBackup(t);
  const { now } = Date;
  const frozenMs = now();
  Date.now = () => frozenMs;
  const directories = await Promise.all([1, 2, 3].map(() => restored(t, backup))).finally(
    () => (Date.now = now),
  );
  const indexes = new Set<number>();
  for (const data of directories) {
    const log = await openIn(t, data);
    await submitRange(log, 1, 1);
    indexes.add((await log.status()).index);
  }
  // Two may draw the same microsecond by chance, but hardly all three.
  t.ok(indexes.size > 1);
  t.ok(Math.max(...indexes) <= (now() + 1) * 1_000, 'a later restore continues higher');
});

test('read() gives the position after which a reader of that state continues', async (t) => {
  const log = await openIn(t, await restored(t, await oldBackup(t)));
  const position = () => log.read(({ index }) => index, PATIENT);
  t.equal(await position(), 5);
  const first = await log.submit('new', PATIENT);
  t.strictSame(await indexesFrom(log, 6), [first]);
  t.equal(await position(), first);
  await log.close();
});

test('after a recovery with skip, only a reader that has copied the new state continues', async (t) => {
  const old = emptyDirectory(t);
  let log = await openIn(t, old);
  await submitRange(log, 1, 3);
  await log.close();
  const replay = await replayLog({ data: old, machine: new Digest(), skip: [2] });
  const data = await restored(t, await (await replay.backup()).toArray());
  const refusal = { code: 'KVD_COMPACTED', message: /has skipped commands/ };
  log = await openIn(t, data);
  await t.rejects(indexesFrom(log, 4), refusal, 'before any new command');
  const unchanged = await backupOf(log);
  const position = await log.read(({ index }) => index, PATIENT);
  const { firstIndex } = await log.status();
  const fromBeginning = log.entries().next();
  const first = await log.submit('new', PATIENT);
  t.match((await fromBeginning).value, { index: first });
  for (const from of [position + 1, firstIndex]) t.strictSame(await indexesFrom(log, from), [first]);
  for (const from of [2, 3, 4, 5]) await t.rejects(indexesFrom(log, from), { code: 'KVD_COMPACTED' });
  await log.close();
  await t.rejects(collect(storedEntries({ data, from: 4 })), refusal);
  t.match(await collect(storedEntries({ data })), { length: 1, 0: { index: first } });

  log = await openIn(t, data);
  const later = await backupOf(log);
  await log.close();
  log = await openIn(t, await restored(t, unchanged));
  await t.rejects(indexesFrom(log, 4), refusal, 'after another restore of that state');
  await log.close();
  log = await openIn(t, await restored(t, later));
  t.strictSame(await indexesFrom(log, first + 1), [], 'a later position is shared');
  await log.close();
});

test('a restore on a host with a fast clock misleads neither later restores nor their readers', async (t) => {
  const early = await oldBackup(t);
  const { now } = Date;
  Date.now = () => now() + 3_600_000;
  const fast = await openIn(t, await restored(t, early).finally(() => (Date.now = now)));
  const seen = await fast.submit('seen', PATIENT);
  const late = await backupOf(fast);
  await fast.close();
  const indexes = new Set([seen]);
  for (const backup of [late, late, early]) {
    const log = await openIn(t, await restored(t, backup));
    for (const foreign of indexes)
      for (const follow of foreign === seen && backup === late ? [] : [true, false])
        await t.rejects(log.entries({ from: foreign + 1, follow }).next(), { code: 'KVD_COMPACTED' });
    indexes.add(await log.submit('new', PATIENT));
    await log.close();
  }
  t.equal(indexes.size, 4);
});

test('the history of a recovered log is read and replayed across the gap', async (t) => {
  const data = emptyDirectory(t);
  const old = await openIn(t, data);
  await submitRange(old, 1, 3);
  await old.close();
  await recoverLog({ data });
  await recoverLog({ data });
  const machine = new Digest();
  const log = await openIn(t, data, { machine });
  const first = await log.submit('a', PATIENT);
  await backupOf(log);
  await log.submit('b', PATIENT);
  const indexes = [1, 2, 3, first, first + 1];
  t.strictSame(await indexesFrom(log, 1), indexes);
  await log.close();
  t.match(
    await collect(storedEntries({ data })),
    indexes.map((index) => ({ index, rejected: false })),
  );
  t.match(await inspectLog({ data }), { index: first + 1, damage: [] });
  const replayed = new Digest();
  await replayLog({ data, machine: replayed, toIndex: first });
  t.equal(replayed.state.digest, machine.digests.get(first));
  t.equal((await replayLog({ data, machine: new Digest(), skip: [2, first] })).index, first + 1);
  await t.rejects(replayLog({ data, machine: new Digest(), toIndex: 4 }), {
    message: new RegExp(`toIndex can be 0 to 3, or ${first} to ${first + 1}$`),
  });
  await t.rejects(replayLog({ data, machine: new Digest(), skip: [4] }), { code: 'KVD_BAD_REQUEST' });
});

test('the lag of a member counts commands, and not the gap', async (t) => {
  const listen = await freeAddress();
  const log = await openIn(t, await restored(t, await oldBackup(t)), { listen, join: listen });
  const learner = await openIn(t, emptyDirectory(t), { id: 2, listen: await freeAddress(), join: listen });
  await log.addMember(2, { learner: true });
  const lag = async () => (await log.status()).members[1]?.lagCommands;
  await until(async () => (await lag()) === 0);
  await learner.close();
  await log.submit('new', PATIENT);
  t.equal(await lag(), 1);
  await log.close();
});
