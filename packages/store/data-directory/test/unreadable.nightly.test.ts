/** Data directories on a disk that has unreadable pages (bad sectors) or is unresponsive. */
import { execFileSync, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import {
  closeSync,
  constants,
  cpSync,
  linkSync,
  openSync,
  readdirSync,
  readFileSync,
  renameSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { basename, join } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { withReadRetries } from '@kvd/storage';
import { BadSectors, noBadSectors } from '../../../../test/durability/support/bad-sectors.js';
import { openDirectory } from '../src/kv-file-disk.js';
import {
  kvStateOf,
  BALLOT,
  call,
  entry,
  INITIAL_CLUSTER,
  flush,
  persist,
  put,
  run,
  scratch,
} from '../../state/test/helpers.js';
import t, { type Test, test } from 'tap';

const skip = noBadSectors;
const REQUEST = { replicaId: 1, initialCluster: INITIAL_CLUSTER };
const PACKAGES = new URL('../../../', import.meta.url).href;

interface Used {
  readonly path: string;
  readonly incarnation: string;
}

let template: Used | null = null;

/** A directory with ten slots. Its databases have both table files and WAL files. */
async function used(owner: Test): Promise<Used> {
  template ??= await fill(join(scratch(t), 'data'), 2);
  const path = join(scratch(owner), 'data');
  cpSync(template.path, path, { recursive: true });
  return { path, incarnation: template.incarnation };
}

/** Each open writes the WAL files left by the previous one out as tables. */
async function fill(path: string, openings: number): Promise<Used> {
  let incarnation = '';
  for (let firstSlot = 1; firstSlot <= 5 * openings; firstSlot += 5) {
    const opened = await openDirectory(path, REQUEST);
    const { log, state, identity } = opened;
    for (let slot = firstSlot; slot < firstSlot + 5; slot += 1) {
      const accepted = [entry(slot, `value ${slot}`)];
      await call<number>((done) =>
        log.write(persist(accepted, { promised: BALLOT, chosenThrough: slot }), done),
      );
      await run(kvStateOf(state), [put(`key ${slot}`, 'v'.repeat(2_000)), put(`small ${slot}`, 'v')]);
      await flush(kvStateOf(state));
    }
    await opened.close();
    ({ incarnation } = identity);
  }
  return { path, incarnation };
}

/** The largest file in a directory whose name matches. */
function fileOf(folder: string, pattern: RegExp): string {
  const [largest] = readdirSync(folder)
    .filter((name) => pattern.test(name))
    .map((name) => join(folder, name))
    .sort((a, b) => statSync(b).size - statSync(a).size);
  if (largest === undefined) throw new Error(`no file like ${pattern} in ${folder}`);
  return largest;
}

/**
 * Opens a directory in a child process that sees the bad sectors, and returns the outcome. `onWait` is the code that
 * the child runs when it has to wait.
 */
function openThere(path: string, bad: BadSectors, onWait = ''): Record<string, unknown> {
  const script = `
    import { openDirectory } from '${PACKAGES}store/data-directory/dist/index.js';
    import { rmSync, writeFileSync } from 'node:fs';
    const waits = [];
    const onWait = (reason) => {
      if (reason === null) return;
      waits.push(reason);
      ${onWait}
    };
    const request = { ...${JSON.stringify(REQUEST)}, diskWait: { onWait } };
    const answer = await openDirectory(${JSON.stringify(path)}, request).then(
      async (opened) => {
        const { identity, isNew, repairNotices, state } = opened;
        const { appliedThrough } = state;
        await opened.close();
        return { incarnation: identity.incarnation, isNew, repairNotices, appliedThrough, waits };
      },
      ({ name, kind, message }) => ({ name, kind, message }));
    console.log(JSON.stringify(answer));`;
  return inChild(bad, script);
}

/** Runs a module in a child process that sees the bad sectors, and returns its output. */
function inChild(bad: BadSectors, script: string): Record<string, unknown> {
  const { NODE_OPTIONS: _, ...env } = process.env;
  const child = spawnSync(process.execPath, ['--input-type=module', '-e', script], {
    encoding: 'utf8',
    env: { ...env, ...bad.env },
  });
  if (child.status !== 0) throw new Error(`ended with ${child.status ?? child.signal}: ${child.stderr}`);
  return JSON.parse(child.stdout) as Record<string, unknown>;
}

const inPart = (part: string, pattern: RegExp) => (path: string) => fileOf(join(path, part), pattern);

const OF_THE_STATE: Readonly<Record<string, (path: string) => string>> = {
  'a table of state/': inPart('state', /\.ldb$/),
  'a table of values/': inPart('values', /\.ldb$/),
  'the write-ahead file of state/': inPart('state', /\.log$/),
  'the CURRENT of state/': inPart('state', /^CURRENT/),
  'the MANIFEST of values/': inPart('values', /^MANIFEST/),
};

for (const [name, file] of Object.entries(OF_THE_STATE)) {
  test(`${name} cannot be read: the state is rebuilt, and the replica keeps its vote`, {
    skip,
  }, async (t) => {
    const { path, incarnation } = await used(t);
    const bad = new BadSectors(t);
    bad.spoil(file(path));
    t.match(openThere(path, bad), {
      incarnation,
      isNew: false,
      repairNotices: [/^the state was dropped and is being rebuilt: .*cannot be read: EIO/],
      appliedThrough: 0,
    });
  });
}

const OF_THE_LOG: Readonly<Record<string, (path: string) => string>> = {
  'a table of log/': inPart('log', /\.ldb$/),
  'the write-ahead file of log/': inPart('log', /\.log$/),
  'the CURRENT of log/': inPart('log', /^CURRENT/),
  'the ack file': (path) => join(path, 'acknowledged'),
  'the identity file': (path) => join(path, 'identity.json'),
};

for (const [name, file] of Object.entries(OF_THE_LOG)) {
  test(`${name} cannot be read: promises may be lost, so everything is quarantined`, { skip }, async (t) => {
    const { path, incarnation } = await used(t);
    const bad = new BadSectors(t);
    const spoilt = file(path);
    const { ino } = statSync(spoilt);
    bad.spoil(spoilt);
    const opened = openThere(path, bad);
    t.match(opened, { isNew: true, repairNotices: [/cannot be read: EIO/], appliedThrough: 0 });
    t.not(opened.incarnation, incarnation);
    const aside = readdirSync(join(path, 'set-aside'), { recursive: true, encoding: 'utf8' });
    t.ok(
      aside.some((kept) => statSync(join(path, 'set-aside', kept)).ino === ino),
      'unreadable files are kept',
    );
  });
}

test('startup waits for a file whose read hangs', { skip: process.platform === 'win32' }, async (t) => {
  const { path, incarnation } = await used(t);
  for (const file of [fileOf(join(path, 'log'), /\.log$/), join(path, 'identity.json')]) {
    // A read from a pipe blocks until another process writes to it.
    const pipe = join(scratch(t), 'pipe');
    execFileSync('mkfifo', [pipe]);
    renameSync(file, `${file}.kept`);
    linkSync(pipe, file);
    const opening = openDirectory(path, REQUEST);
    await untilRead(pipe, () => renameSync(`${file}.kept`, file));
    const opened = await opening;
    t.match(opened, { identity: { incarnation }, isNew: false, repairNotices: [] }, basename(file));
    await opened.close();
  }
});

/** Resolves when a process reads from the pipe. That read then returns no data. */
async function untilRead(pipe: string, before: () => void): Promise<void> {
  for (;;) {
    try {
      const file = openSync(pipe, constants.O_WRONLY | constants.O_NONBLOCK);
      before();
      return closeSync(file);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENXIO') throw error;
      await setTimeout(20);
    }
  }
}

test('if every read fails, the disk is treated as offline: startup waits and changes nothing', {
  skip,
}, async (t) => {
  const { path, incarnation } = await used(t);
  const bad = new BadSectors(t);
  for (const entry of readdirSync(path, { recursive: true, withFileTypes: true }))
    if (entry.isFile()) bad.spoil(join(entry.parentPath, entry.name));
  const opened = openThere(path, bad, "writeFileSync(process.env.BAD_SECTORS, '');");
  t.match(opened, { incarnation, isNew: false, repairNotices: [], appliedThrough: 10 });
  t.match(opened['waits'], [/^the disk is not responding \(EIO/]);
});

test('if LevelDB aborts the check because it cannot create a thread, startup waits until it can', {
  skip,
}, async (t) => {
  // LevelDB needs a thread to merge four tables.
  const { path, incarnation } = await fill(join(scratch(t), 'data'), 4);
  const bad = new BadSectors(t);
  bad.takeThreads();
  const opened = openThere(path, bad, 'rmSync(process.env.NO_THREADS, { force: true });');
  t.match(opened, { incarnation, isNew: false, repairNotices: [], appliedThrough: 20 });
  t.match(opened['waits'], [/ended early \(SIGABRT: pthread create/]);
});

test('a marker file for the next start takes effect even if it is unreadable', { skip }, async (t) => {
  const { path, incarnation } = await used(t);
  const bad = new BadSectors(t);
  const note = (name: string): void => {
    writeFileSync(join(path, name), 'why');
    bad.spoil(join(path, name));
  };
  note('state-condemned');
  t.match(openThere(path, bad), { incarnation, repairNotices: [/state-condemned cannot be read/] });
  note('removed');
  t.match(openThere(path, bad), { name: 'DirectoryError', kind: 'removed' });
});

test('an unreadable marker file that is only an optimization has no effect', { skip }, async (t) => {
  const { path, incarnation } = await used(t);
  const bad = new BadSectors(t);
  for (const part of ['log', 'state', 'values']) bad.spoil(join(path, part, 'IN-ORDER'));
  t.match(openThere(path, bad), { incarnation, isNew: false, repairNotices: [], appliedThrough: 10 });
});

test('recovery copies what is readable and fills the rest with zeros', { skip }, async (t) => {
  const { path } = await used(t);
  const bad = new BadSectors(t);
  const table = join(path, 'values', '000099.ldb');
  const whole = randomBytes(2_500_000);
  writeFileSync(table, whole);
  bad.spoil(table, 1_500_000);
  const copy = join(scratch(t), 'copy');
  inChild(
    bad,
    `
    import { copyPrivately } from '${PACKAGES}store/recovery/dist/recover/private-copy.js';
    await copyPrivately(${JSON.stringify(path)}, ${JSON.stringify(copy)});
    console.log('{}');`,
  );
  const page = 1_500_000 - (1_500_000 % 4096);
  whole.fill(0, page, page + 4096);
  t.ok(readFileSync(join(copy, 'values', basename(table))).equals(whole));
});

test('recovery waits for a disk on which every read fails, and does not treat it as lost', {
  skip,
}, async (t) => {
  const { path } = await used(t);
  const bad = new BadSectors(t);
  for (const entry of readdirSync(path, { recursive: true, withFileTypes: true }))
    if (entry.isFile()) bad.spoil(join(entry.parentPath, entry.name));
  const script = `
    import { openRecovery } from '${PACKAGES}store/recovery/dist/index.js';
    import { writeFileSync } from 'node:fs';
    const waits = [];
    const onWait = (reason) => {
      waits.push(reason);
      writeFileSync(process.env.BAD_SECTORS, '');
    };
    const { plan, close } = await openRecovery([${JSON.stringify(path)}], { scratch: ${JSON.stringify(scratch(t))}, onWait });
    await close();
    console.log(JSON.stringify({ waits, plan }));`;
  const found = inChild(bad, script);
  t.match(found['waits'], [/^the disk is not responding \(EIO/]);
  t.match(found['plan'], { directories: [{ logDamage: null, stateDamage: null }] });
});

test('a transient read error is not treated as corruption', (t) => {
  const failing = (times: number, message: string) => (): string => {
    times -= 1;
    if (times >= 0) throw new Error(message);
    return 'read';
  };
  t.equal(withReadRetries('x', failing(2, 'EIO: i/o error, read')), 'read');
  for (const message of [
    'EIO: i/o error, read',
    'EUCLEAN: Unknown system error -117: Unknown system error -117, read',
  ])
    t.throws(() => withReadRetries('x', failing(9, message)), {
      kind: 'damaged',
      message: `x cannot be read: ${message}`,
    });
  for (const message of [
    'EMFILE: too many open files',
    'EACCES: permission denied',
    'ENOSPC: no space left on device',
  ])
    t.throws(() => withReadRetries('x', failing(1, message)), { message, kind: undefined });
  t.end();
});
