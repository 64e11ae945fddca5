/** kvctl on the directories and backups of kvd/log: inspect, snapshot status, snapshot restore and recover. */
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { inspectLog, openLog } from '@kvd/log-library';
import { type Test, test } from 'tap';
import { codeBlocksOf } from '../docs/support/manual.js';
import { jsonLines, kvctlBin, runProgram, type RunResult } from '../support/cluster.js';
import {
  backupOf,
  damageCommand,
  Digest,
  emptyDirectory,
  filesOf,
  fingerprintOf,
  flipByte,
  submitRange,
} from './support/closed-logs.js';
import { logCluster, PATIENT } from './support/counter-logs.js';

const kvctl = (...args: string[]): Promise<RunResult> => runProgram(kvctlBin, args);

/** A log of 50 commands, with a backup at index 45. */
async function closedLog(t: Test) {
  const { open, dataOf } = await logCluster(t, 1, { snapshotSlots: 10, alpha: 8, retainBytes: 2 ** 30 });
  const log = await open(new Digest());
  await submitRange(log, 1, 45);
  const root = emptyDirectory(t);
  const file = path.join(root, 'backup');
  writeFileSync(file, Buffer.concat(await backupOf(log)));
  await submitRange(log, 46, 50);
  await log.close();
  return { open, data: dataOf(1), root, file };
}

test('inspect describes a directory, lists its commands, and goes on after damage', async (t) => {
  const { open, data } = await closedLog(t);
  const scratch = emptyDirectory(t);
  t.strictSame(jsonLines(await kvctl('inspect', data, '-o', 'json')), [await inspectLog({ data })]);
  t.match(await kvctl('inspect', data, '--scratch', scratch), {
    code: 0,
    stdout: /index\W+50\b.*no damage/s,
  });
  t.match(await kvctl('inspect', data, '--entries', '--from', '50'), {
    code: 0,
    stdout: /^50\t\S+Z\tv1\t"<command 50>"\n$/,
  });
  execFileSync('sh', ['-c', '"$0" inspect "$1" --entries --scratch "$2" | true', kvctlBin, data, scratch]);
  t.strictSame(readdirSync(scratch), [], 'a broken pipe leaves nothing behind');
  t.match(await kvctl('inspect', data, '--from', '1'), { code: 2, stderr: /needs --entries/ });
  t.match(await kvctl('inspect', scratch), { code: 4, stderr: /has no log/ });

  const log = await open(new Digest());
  t.match(await kvctl('inspect', data, '--entries'), { code: 4, stderr: /in use/ });
  await log.close();

  damageCommand(data, 7);
  t.match(await kvctl('inspect', data), { code: 1, stdout: /DAMAGED: slot \d+/ });
  const listed = await kvctl('inspect', data, '--entries', '-o', 'json');
  t.match(listed, { code: 1, stderr: /command 7 cannot be read/ });
  t.strictSame(
    jsonLines(listed).map(({ index }) => index),
    Array.from({ length: 50 }, (_, at) => at + 1).filter((index) => index !== 7),
  );
});

test('the commands of the manual run as written', async (t) => {
  const { data, root } = await closedLog(t);
  mkdirSync(path.join(root, 'data'));
  symlinkSync(data, path.join(root, 'data/ledger'));
  const block = codeBlocksOf('docs/guide/LOG-INSPECTION.md').find(({ language }) => language === 'sh');
  const env = { ...process.env, PATH: `${path.dirname(kvctlBin)}${path.delimiter}${process.env.PATH}` };
  const output = execFileSync('sh', ['-ec', block?.code ?? ''], { cwd: root, env, encoding: 'utf8' });
  t.match(output, /no damage\n2\t.*<command 50>/s);
});

test('any command is printed on one line, without terminal control codes', async (t) => {
  const { open, dataOf } = await logCluster(t, 1);
  const log = await open<unknown, unknown>({ apply: () => 0, snapshot: () => [], restore: () => undefined });
  const text = '\x1b[2J\x9b\u202e\n';
  for (const command of [{ [text]: text }, Buffer.from(text), [2n ** 60n, Number.NaN]])
    await log.submit(command, PATIENT);
  await log.close();
  const shown = await kvctl('inspect', dataOf(1), '--entries');
  const json = await kvctl('inspect', dataOf(1), '--entries', '-o', 'json');
  for (const { stdout } of [shown, json]) t.match(stdout, /^([ -~\t]+\n){3}$/);
  t.strictSame(
    jsonLines(json).map(({ command }) => command),
    [
      { [text]: text },
      { base64: Buffer.from(text).toString('base64') },
      [{ number: `${2n ** 60n}` }, { number: 'NaN' }],
    ],
  );
});

test('a backup is checked and restored, also from stdin', async (t) => {
  const { root, file } = await closedLog(t);
  const bytes = readFileSync(file);
  const data = path.join(root, 'new');
  t.match(jsonLines(await kvctl('inspect', file, '-o', 'json')), [{ index: 45, damage: [] }]);
  t.match(await kvctl('inspect', file, '--entries'), { code: 2 });
  t.match(
    jsonLines(await runProgram(kvctlBin, ['snapshot', 'status', '-', '-o', 'json'], { input: bytes })),
    [{ whole: true, index: 45, bytes: bytes.length }],
  );
  t.match(await kvctl('snapshot', 'restore', file, '--data', data, '--peers', '1=127.0.0.1:1'), {
    code: 2,
    stderr: /--peers does not apply/,
  });
  flipByte(file, -20);
  t.match(await kvctl('inspect', file), { code: 1 });
  t.match(await kvctl('snapshot', 'status', file, '-o', 'json'), {
    code: 1,
    stdout: /"whole":false,"kind":"damaged"/,
  });
  t.match(await kvctl('snapshot', 'restore', file, '--data', data), { code: 4 });
  t.notOk(existsSync(data));
  t.match(
    await runProgram(kvctlBin, ['snapshot', 'restore', '-', '--data', data, '--id', '3'], { input: bytes }),
    { code: 0 },
  );
  t.match(await inspectLog({ data }), { id: 3, index: 45 });

  writeFileSync(file, 'These notes are not a backup.');
  t.match(await kvctl('inspect', file), { code: 4, stderr: /not a backup of kvd\/log/ });
  t.match(await kvctl('snapshot', 'restore', file, '--data', data), {
    code: 4,
    stderr: /this is not a kvd backup/,
  });
});

test('recover selects the survivor that has the most, and leaves it unchanged', async (t) => {
  const { openThree, closeAll, dataOf } = await logCluster(t, 3);
  const logs = await openThree(() => new Digest());
  await submitRange(logs[0], 1, 2);
  await logs[2].read(() => undefined, PATIENT);
  await logs[2].close();
  await submitRange(logs[0], 3, 4);
  await closeAll();
  const survivors = [dataOf(3), dataOf(2)];
  const before = survivors.map(fingerprintOf);
  const data = path.join(emptyDirectory(t), 'new');

  const plan = await kvctl('recover', 'plan', ...survivors, '-o', 'json');
  t.equal(plan.code, 1);
  t.match(jsonLines(plan), [{ nothingLost: false, selected: dataOf(2), index: 4 }]);
  t.match(await kvctl('recover', 'apply', ...survivors, '--data', data), {
    code: 4,
    stderr: /--accept-loss/,
  });
  t.notOk(existsSync(data));
  const apply = ['recover', 'apply', ...survivors, '--data', data, '--accept-loss'];
  t.match(await kvctl(...apply), { code: 0, stdout: /through index 4/ });
  t.match(await kvctl(...apply), { code: 4, stderr: /has a log already/ });
  t.strictSame([readdirSync(data), survivors.map(fingerprintOf)], [['kvd-log'], before]);
  t.match(await kvctl('recover', 'plan', data), { code: 0, stdout: /No acknowledged command is lost/ });
  t.match(await kvctl('recover', 'plan', data, dataOf(1)), { code: 4, stderr: /different clusters/ });

  const log = await openLog({ data, machine: new Digest() });
  t.equal((await log.status()).index, 4);
  await log.close();
});

test('recover passes over a survivor that has more, but is too damaged to be recovered', async (t) => {
  const { openThree, closeAll, dataOf } = await logCluster(t, 3);
  const logs = await openThree(() => new Digest());
  await submitRange(logs[0], 1, 2);
  await logs[2].read(() => undefined, PATIENT);
  await logs[2].close();
  await submitRange(logs[0], 3, 4);
  await backupOf(logs[1]);
  await closeAll();
  for (const file of filesOf(dataOf(2), 'snapshots', /^snapshot-/)) flipByte(file, -30);
  const data = path.join(emptyDirectory(t), 'new');

  t.match(await kvctl('recover', 'plan', dataOf(2)), { code: 4, stderr: /DAMAGED.*cannot be recovered/ });
  t.match(await kvctl('recover', 'apply', dataOf(2), dataOf(3), '--data', data, '--accept-loss'), {
    code: 0,
    stdout: /through index 2/,
  });
});

test('recover passes over a removed member, and makes a writable copy of a write-protected survivor', async (t) => {
  const { openThree, closeAll, dataOf } = await logCluster(t, 3);
  const logs = await openThree(() => new Digest());
  await submitRange(logs[1], 1, 2);
  const closed = new Promise<void>((resolve) => logs[0].once('close', resolve));
  await logs[1].removeMember(1, PATIENT);
  await closed;
  await closeAll();
  const data = path.join(emptyDirectory(t), 'new');

  t.match(await kvctl('recover', 'plan', dataOf(1)), { code: 4, stderr: /removed from its cluster/ });
  execFileSync('chmod', ['-R', 'a-w', dataOf(2)]);
  const result = await kvctl('recover', 'apply', dataOf(1), dataOf(2), '--data', data, '--accept-loss');
  execFileSync('chmod', ['-R', 'u+w', dataOf(2)]);
  t.match(result, { code: 0, stdout: /as replica 2/ });
  t.equal(execFileSync('find', [data, '!', '-perm', '-200'], { encoding: 'utf8' }), '');
});
