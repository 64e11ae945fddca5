/** log.backup() and restoreLog(). */
import {
  createReadStream,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import path from 'node:path';
import { buffer } from 'node:stream/consumers';
import { type ApplyContext, restoreLog } from '@kvd/log-library';
import { test } from 'tap';
import { Counter, Counters, freeAddress, PATIENT } from './support/counters.js';
import { backupOf, runUntilKilled, StoredCounter } from './support/recovery.js';

/** The backup of a counter that has added 1, 2 and 3. */
async function smallBackup(logs: Counters): Promise<Buffer> {
  const log = await logs.open('source');
  for (const amount of [1, 2, 3]) await log.submit(amount, { id: `add-${amount}`, ...PATIENT });
  const backup = await backupOf(log);
  await log.close();
  return backup;
}

test('a backup at any replica has what was acknowledged, and its cluster continues ids and ballots', async (t) => {
  const logs = new Counters(t);
  const three = await logs.openThree();
  const [first, second, third] = three;
  for (const log of [...three, ...three]) await log.transferLeadership(log.id);
  await first.submit(100, { id: 'early', ...PATIENT });
  let acknowledged = 1;
  let isLoaded = true;
  const load = (async () => {
    for (; isLoaded; acknowledged += 1) await second.submit(1, PATIENT);
  })();
  const backups = [];
  for (const log of three) backups.push({ atLeast: acknowledged, bytes: await backupOf(log) });
  isLoaded = false;
  await load;

  for (const [at, { atLeast, bytes }] of backups.entries()) {
    const { index } = await restoreLog({ from: [bytes], data: logs.path(`new/${at}`) });
    t.ok(index >= atLeast && index <= acknowledged, `${atLeast} <= ${index} <= ${acknowledged}`);
    const restored = await logs.open(`new/${at}`);
    t.match(await restored.status(), { id: 1, role: 'leader', index, version: 1, members: { length: 1 } });
    t.not((await restored.status()).clusterId, (await third.status()).clusterId);
    t.equal(await restored.submit(100, { id: 'early' }), 100, 'the id is remembered');
    t.equal(await restored.submit(1), 99 + index + 1);
    await restored.close();
    t.equal(await (await logs.open(`new/${at}`)).submit(1), 99 + index + 2, 'also after a restart');
  }
});

test('a program that has dropped the rules of the backup restores it', async (t) => {
  const logs = new Counters(t);
  await restoreLog({ from: [await smallBackup(logs)], data: logs.path('new') });
  const contexts: ApplyContext[] = [];
  const apply = (_amount: number, context: ApplyContext): number => contexts.push(context);
  const upgraded = await logs.open('new', {
    machine: Object.assign(new Counter(), { version: 3, oldestVersion: 3, apply }),
  });
  await upgraded.submit(1, PATIENT);
  t.match(contexts, [{ version: 3 }]);

  await restoreLog({ from: [await backupOf(upgraded)], data: logs.path('newer') });
  await t.rejects(logs.open('newer'), { code: 'KVD_MACHINE_FAILED', message: /version 3/ });
});

test('an old backup is migrated before any read, timer, task or command', async (t) => {
  const logs = new Counters(t);
  const backup = await smallBackup(logs);
  for (const machine of [new Counter(), new StoredCounter(0, 0)]) {
    const { name } = machine.constructor;
    await restoreLog({ from: [backup], data: logs.path(name) });
    const calls: string[] = [];
    Object.assign(machine, {
      version: 2,
      oldestVersion: 2,
      migrations: { 2: () => void calls.push('migration') },
      nextTimer: () => void calls.push('nextTimer'),
      apply: (_amount: number, { version }: ApplyContext) => calls.push(`apply ${version}`),
    });
    const log = await logs.open(name, { machine });
    t.equal(calls[0], 'migration');
    await log.submit(1, PATIENT);
    t.strictSame(
      calls.filter((call) => call !== 'nextTimer'),
      ['migration', 'apply 2'],
    );
  }
});

test('without a quorum, only a stale backup is taken', async (t) => {
  const logs = new Counters(t);
  const [first, second, third] = await logs.openThree();
  await first.submit(7, PATIENT);
  await Promise.all([second.close(), third.close()]);
  await t.rejects(first.backup({ timeoutMs: 300 }), { code: 'KVD_TIMEOUT', message: /quorum/ });
  const from = await first.backup({ stale: true, ...PATIENT });
  t.strictSame(await restoreLog({ from, data: logs.path('new') }), { index: 1 });
  t.equal(await (await logs.open('new')).submit(1), 8);
});

test('storage of the machine is rebuilt, whether it is missing, behind, ahead or foreign', async (t) => {
  const logs = new Counters(t);
  const backup = await smallBackup(logs);
  for (const [total, index] of [
    [0, 0],
    [1, 1],
    [10, 4],
    [-5, 3],
  ] as const) {
    const name = `stored-${index}`;
    await restoreLog({ from: [backup], data: logs.path(name) });
    const log = await logs.open(name, { machine: new StoredCounter(total, index) });
    t.equal(await log.submit(1), 7);
    const stored = new StoredCounter(7, (await log.status()).index);
    await log.close();
    const restore = () => Promise.reject(new Error('restored again'));
    const reopened = await logs.open(name, { machine: Object.assign(stored, { restore }) });
    t.equal(await reopened.submit(1), 8);
  }
});

test('a damaged or incomplete backup is refused, and leaves nothing behind', async (t) => {
  const logs = new Counters(t);
  const backup = await smallBackup(logs);
  const inputs: Buffer[] = [Buffer.concat([backup, backup]), Buffer.concat([backup, Buffer.of(0)])];
  for (let at = 0; at < backup.length; at += 11) {
    const flipped = Buffer.from(backup);
    flipped.writeUInt8(flipped.readUInt8(at) ^ 4, at);
    inputs.push(flipped, backup.subarray(0, at));
  }
  // Whole blocks: the machine's, which holds '6', and the last one.
  const machineAt = backup.lastIndexOf(Buffer.of(4, 0, 0, 0, 1));
  inputs.push(
    Buffer.concat([backup.subarray(0, machineAt), backup.subarray(machineAt + 10)]),
    backup.subarray(0, machineAt + 10),
  );
  const data = logs.path('parent/new');
  const codes = new Set<unknown>();
  for (const input of inputs) codes.add(await restoreLog({ from: [input], data }).catch(({ code }) => code));
  t.strictSame([...codes], ['KVD_STORAGE']);
  await t.rejects(restoreLog({ from: createReadStream(logs.path('missing')), data }), { message: /ENOENT/ });
  t.notOk(existsSync(logs.path('parent')));

  mkdirSync(data, { recursive: true });
  writeFileSync(path.join(data, 'own'), '');
  await t.rejects(restoreLog({ from: [backup.subarray(0, -1)], data }), { message: /ends early/ });
  t.strictSame(readdirSync(data), ['own']);

  function* inOneBuffer(): Generator<Uint8Array> {
    const chunk = Buffer.alloc(1);
    for (const byte of backup) yield chunk.fill(byte);
  }
  t.strictSame(await restoreLog({ from: inOneBuffer(), data }), { index: 3 });
});

test('restoreLog() never overwrites a log', async (t) => {
  const logs = new Counters(t);
  const backup = await smallBackup(logs);
  const data = logs.path('other');
  const log = await logs.open('other');
  await log.submit(50);
  const refusal = { code: 'KVD_STORAGE', message: /has a log already/ };
  await t.rejects(restoreLog({ from: [backup], data }), { code: 'KVD_STORAGE', message: /in use/ });
  await log.close();
  await t.rejects(restoreLog({ from: [backup], data }), refusal);
  await t.rejects(restoreLog({ from: [backup], data: path.join(data, 'kvd-log') }), {
    message: /inner directory/,
  });
  const identityFile = path.join(data, 'kvd-log/identity.json');
  const identity = readFileSync(identityFile);
  rmSync(identityFile);
  await t.rejects(restoreLog({ from: [backup], data }), refusal);
  writeFileSync(identityFile, identity);
  t.equal(await (await logs.open('other')).submit(1), 51);

  const twice = await Promise.allSettled(
    [1, 2].map(() => restoreLog({ from: [backup], data: logs.path('new') })),
  );
  t.strictSame(twice.map(({ status }) => status).sort(), ['fulfilled', 'rejected']);
  t.equal(await (await logs.open('new')).submit(1), 7);
});

test('a restore that is killed at any step can be repeated, and never opens as an empty log', async (t) => {
  const logs = new Counters(t);
  const file = logs.path('backup');
  writeFileSync(file, await smallBackup(logs));
  const seen = new Set<string>();
  for (let step = 1; await runUntilKilled('crashing.mjs', step, logs.path(`${step}`), file); step += 1) {
    const name = `${step}`;
    const data = logs.path(name);
    const inner = path.join(data, 'kvd-log');
    const isComplete = existsSync(path.join(inner, 'identity.json'));
    const isCommitted = isComplete || existsSync(path.join(inner, '.replacement/identity.json'));
    const hasBegun = existsSync(path.join(inner, '.replacement'));
    if (hasBegun && !isCommitted) {
      await t.rejects(logs.open(name), { code: 'KVD_STORAGE', message: /restoreLog\(\) was interrupted/ });
      seen.add('refused');
    }
    // After the commit, opening the log completes the restore too.
    const isRepeated = !isComplete && !(isCommitted && step % 2 === 0);
    if (isRepeated) t.strictSame(await restoreLog({ from: createReadStream(file), data }), { index: 3 });
    if (isCommitted) seen.add(isRepeated ? 'repeated' : 'completed');
    const log = await logs.open(name);
    t.equal(await log.submit(1), 7, `killed at step ${step}`);
    await log.close();
    rmSync(data, { recursive: true });
  }
  t.strictSame([...seen].sort(), ['completed', 'refused', 'repeated']);
});

test('a backup waits for a slow snapshot, and ends with its signal or the log', async (t) => {
  const logs = new Counters(t);
  let release = (): void => undefined;
  const released = new Promise<void>((resolve) => (release = resolve));
  async function* chunks(): AsyncGenerator<Uint8Array> {
    await released;
    yield Buffer.alloc(4 * 2 ** 20);
  }
  const log = await logs.open('slow', {
    machine: Object.assign(new Counter(), { snapshot: () => chunks() }),
  });
  await log.submit(1);
  const slow = log.backup({ timeoutMs: 2_000 });
  const signal = AbortSignal.timeout(2_200);
  await t.rejects(log.backup({ ...PATIENT, signal }), { code: 'KVD_CLOSED' });
  t.equal(await log.submit(1), 2, 'commands go on');
  release();
  const unread = await slow;
  await log.submit(1);
  const pending = log.backup(PATIENT).then(buffer);
  await Promise.all([t.rejects(pending, { code: 'KVD_CLOSED' }), log.close()]);
  await t.rejects(buffer(unread), { code: 'KVD_CLOSED', message: /the backup is incomplete/ });
  await t.rejects(log.backup(), { code: 'KVD_CLOSED' });
});

test('a backup outlives its snapshot, and reports one that is damaged or cannot be written', async (t) => {
  const logs = new Counters(t);
  const machine = new Counter();
  // More than a stream reads ahead.
  machine.snapshot = () => [Buffer.from(String(machine.total).padEnd(4 * 2 ** 20))];
  const log = await logs.open('source', { machine });
  const snapshots = logs.path('source/kvd-log/snapshots');
  await log.submit(1);
  const unread = await log.backup(PATIENT);
  await log.submit(1);
  await backupOf(log);
  t.strictSame(await restoreLog({ from: unread, data: logs.path('first') }), { index: 1 });

  const cutShort = await log.backup(PATIENT);
  for (const name of readdirSync(snapshots).filter((each) => each.startsWith('snapshot-')))
    writeFileSync(path.join(snapshots, name), 'damaged snapshot');
  await t.rejects(buffer(cutShort), { code: 'KVD_UNAVAILABLE' });
  t.strictSame(await restoreLog({ from: [await backupOf(log)], data: logs.path('second') }), { index: 2 });

  await log.submit(1);
  rmSync(snapshots, { recursive: true, maxRetries: 5 });
  // A folder that is only missing would be created again.
  writeFileSync(snapshots, '');
  await t.rejects(log.backup({ timeoutMs: 2_000 }), { code: 'KVD_TIMEOUT', message: /ENOTDIR|EEXIST/ });
});

test('bad arguments are refused', async (t) => {
  const logs = new Counters(t);
  const log = await logs.open('source');
  const data = logs.path('new');
  const peers = `1=${await freeAddress()},2=${await freeAddress()},3=${await freeAddress()}/witness`;
  const witness = await logs.open('witness', { id: 3, peers });
  for (const [call, message] of [
    [() => log.backup({ stale: 'yes' } as never), /stale must be true or false/],
    [() => log.backup({ state: true } as never), /no option 'state'/],
    [() => log.backup('file' as never), /options as an object/],
    [() => log.backup({ timeoutMs: -1 }), /timeoutMs/],
    [() => witness.backup(), /witness/],
    [() => restoreLog(undefined as never), /options as an object/],
    [() => restoreLog({ data } as never), /from must be a stream/],
    [() => restoreLog({ data, from: 'file' as never }), /from must be a stream/],
    [() => restoreLog({ data, from: Buffer.of(1) as never }), /from must be a stream/],
    [() => restoreLog({ data, from: ['text'] as never }), /must yield bytes/],
    [() => restoreLog({ from: createReadStream(logs.path('missing')) } as never), /data must be/],
    [() => restoreLog({ data, from: [], force: true } as never), /no option 'force'/],
  ] as const)
    await t.rejects(call() as Promise<unknown>, { code: 'KVD_BAD_REQUEST', message });
  t.notOk(existsSync(data));
});
