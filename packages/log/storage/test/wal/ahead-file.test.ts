/** The migration of `log/AHEAD`, the write-ahead log of releases 0.4.0 to 0.7.0. */
import { cpSync, existsSync, readFileSync, rmSync, symlinkSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test, test } from 'tap';
import { openDirectory } from '@kvd/data-directory';
import type { Persist } from '@kvd/paxos';
import { bin, encodeAs, list, optional, record } from '@kvd/protocol';
import { openRecovery } from '@kvd/recovery';
import { addChecksum, addChecksumWithNumber } from '../../src/bytes/record-envelope.js';
import type { StoreOp } from '../../src/database/ordered-store.js';
import { formatAckFile } from '../../src/log/ack-file.js';
import { DiskWalFiles } from '../../src/wal/disk-wal-files.js';
import { call, scratch } from '../../../../store/state/test/helpers.js';
import { useSmallCache, verifyInProcess } from '../../../../store/data-directory/test/disk-stubs.js';
import { CLUSTER, flipBit, initialMembers, REQUEST, start, VOTES } from './helpers.js';

const KEY = Buffer.from('a');
const OPS = list(
  'ops',
  99,
  record<StoreOp>('op', { key: bin('key', 99), value: optional(bin('value', 9999)) } as never),
);

useSmallCache(t);
verifyInProcess(t);

const fileOf = (path: string): string => join(path, 'log', 'AHEAD');
const setAckFile = (path: string, number: number): void =>
  writeFileSync(join(path, 'acknowledged'), formatAckFile(number));

/** A directory as 0.7.0 left it. Its database has writes 1 and 2, and only the file has writes 3 to 5. */
const template = join(scratch(t), 'data');
t.before(async () => {
  const opened = await openDirectory(template, REQUEST);
  const write = (update: Persist) => call<void>((done) => opened.log.wal.database.write(update, null, done));
  await write(initialMembers(opened));
  const { store } = opened.log.dependencies;
  await call<void>((done) => store.batch([{ key: KEY, value: addChecksum(KEY, 2, Buffer.of()) }], done));
  const sectors: Buffer[] = [];
  let number = 2;
  store.batch = (ops, done) => {
    const bytes = encodeAs(OPS, ops);
    number += 1;
    for (let at = 0; at < bytes.length; at += 491)
      sectors.push(
        addChecksumWithNumber(KEY, number, bytes.length, Buffer.concat([bytes.subarray(at, at + 491)], 491)),
      );
    store.defer(() => done(null, undefined));
  };
  for (const vote of VOTES) await write(vote);
  opened.setClusterId(CLUSTER);
  await opened.close();
  setAckFile(template, number);
  writeFileSync(fileOf(template), Buffer.concat(sectors, 256 * 1024));
});

function used(owner: Test): string {
  const path = join(scratch(owner), 'data');
  cpSync(template, path, { recursive: true });
  return path;
}

test('startup moves its writes to the database and removes it, also if a power failure brings it back', async (t) => {
  const path = used(t);
  const file = readFileSync(fileOf(path));
  for (const isBack of [false, false, true]) {
    if (isBack) writeFileSync(fileOf(path), file);
    t.same(await start(path), { slots: [2, 3, 4], setAside: '' });
    t.equal(existsSync(fileOf(path)), false);
  }
});

test('a torn last write is dropped if it was not acknowledged', async (t) => {
  const path = used(t);
  flipBit(fileOf(path), 3 * 512 + 40);
  setAckFile(path, 4);
  t.same(await start(path), { slots: [2, 3], setAside: '' });
});

test('damage is found, and salvage reads the rest', async (t) => {
  const damages: readonly (readonly [(file: string) => void, RegExp])[] = [
    [(file) => flipBit(file, 512 + 40), /write 4 is missing/],
    [(file) => rmSync(file), /the WAL file is missing/],
    [(file) => truncateSync(file, 4096), /has 4096 bytes/],
  ];
  for (const [inflict, reason] of damages) {
    const path = used(t);
    inflict(fileOf(path));
    setAckFile(path, 1);
    t.match((await start(path)).setAside, reason);
  }
  const path = used(t);
  flipBit(fileOf(path), 512 + 40);
  const recovery = await openRecovery([path], { scratch: scratch(t) });
  await recovery.close();
  t.match(recovery.plan.directories[0], { logDamage: /write 4 is missing/, accepted: 3 }, 'slots 1, 2 and 4');
});

test('the file counts as missing only if it does not exist, not on other errors', async (t) => {
  const folder = scratch(t);
  t.equal(new DiskWalFiles(folder).readAheadFile(), null);
  symlinkSync('AHEAD', join(folder, 'AHEAD'));
  t.throws(() => new DiskWalFiles(folder).readAheadFile(), { code: 'ELOOP' });
});
