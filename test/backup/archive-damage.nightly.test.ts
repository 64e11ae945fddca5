/**
 * Damages or deletes each file of an archive in turn. Then either a replay reaches what the tools have promised, or they have
 * said why not. An archiver, whether it runs meanwhile or starts later, counts the damage and makes the present restorable again.
 */
import { existsSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { ArchiveDirectory, lockArchive, maintainArchive } from '@kvd/archive';
import { ARCHIVED_LOG } from '@kvd/log-library/archive';
import tap, { type Test, test } from 'tap';
import { printStatus } from '../../packages/tools/kvctl/src/archive/status.js';
import type { Output } from '../../packages/tools/kvctl/src/io/output.js';
import { scaled } from '../support/scale.js';
import {
  addBase,
  archiveChanges,
  copyOf,
  filesIn,
  logSubject,
  type RunningArchiver,
  startArchiver,
  storeSubject,
  type Subject,
} from './support/archive-subjects.js';

// The tests mostly wait for heartbeats.
tap.jobs = 4;

/** Flips a bit at this fraction of the file's length. An empty file gets a byte. */
function flip(file: string, fraction: number): void {
  const bytes = Buffer.concat([readFileSync(file)], Math.max(1, readFileSync(file).length));
  const at = Math.floor((bytes.length - 1) * fraction);
  bytes.writeUInt8(bytes.readUInt8(at) ^ 1, at);
  writeFileSync(file, bytes);
}

const FAULTS = {
  deleted: (file: string) => rmSync(file, { force: true }),
  'flipped in the middle': (file: string) => flip(file, 0.5),
  'flipped at the start': (file: string) => flip(file, 0),
  'cut off at the end': (file: string) => truncateSync(file, Math.max(0, statSync(file).size - 2)),
  'cut off in the middle': (file: string) => truncateSync(file, Math.floor(statSync(file).size / 2)),
} as const;
type Fault = keyof typeof FAULTS;

interface Status {
  readonly exitCode: number;
  readonly revision: number | null;
  readonly gaps: readonly { readonly afterRevision: number; readonly beforeRevision: number | null }[];
  readonly damages: readonly { readonly name: string }[];
}

async function statusOf(archive: string, depth: 'summary' | 'full'): Promise<Status> {
  let fields = {};
  const out = { result: async (json: object) => void (fields = json) } as unknown as Output;
  const exitCode = await printStatus(out, archive, depth);
  return { ...fields, exitCode } as Status;
}

const hasData = (name: string): boolean => /^(base|log)-/.test(name);

/**
 * Returns what `status` says, after a replay to each end of a recovery window that it names.
 * @param last the last revision that was archived
 */
async function checkPromises(
  t: Test,
  subject: Subject,
  archive: string,
  last: number,
  what: string,
): Promise<Status> {
  const status = await statusOf(archive, 'summary');
  const { exitCode, revision, gaps, damages } = status;
  t.match(await statusOf(archive, 'full'), { exitCode, revision }, `${what}: check agrees with status`);
  const promised = new Set([revision, ...gaps.flatMap((gap) => [gap.afterRevision, gap.beforeRevision])]);
  for (const each of promised)
    if (each !== null)
      t.equal(await subject.replay(archive, each).catch(String), each, `${what}: reaches ${each}`);
  if (exitCode === 0)
    t.equal(await subject.replay(archive).catch(String), revision, `${what}: reaches the end`);
  else t.ok(revision === null || gaps.length + damages.length > 0, `${what}: says why not`);
  // A segment that is damaged only after its last slot counts as a gap, although a replay may get through it.
  if (gaps.at(-1)?.beforeRevision === null) {
    const end = await subject.replay(archive).catch((error) => error.code ?? error.kind ?? String(error));
    t.ok(
      [last, 'KVD_STORAGE', 'damaged'].includes(end),
      `${what}: a replay without a target reaches ${last} or reports damage: ${end}`,
    );
  }
  return status;
}

async function untilHealed(
  subject: Subject,
  running: RunningArchiver,
  archive: string,
  revision: number,
): Promise<void> {
  const reaches = async () => (await subject.replay(archive).catch(() => null)) === revision;
  await running.until(
    async () => running.archiver.metrics.revision === revision && (await reaches()),
    'the present',
  );
}

/** An archive with two base backups and segments after each. That of the store has been purged. */
async function build(t: Test, service: 'log' | 'store') {
  const store = service === 'store' ? await storeSubject(t) : null;
  const subject = store ?? (await logSubject(t));
  const pristine = path.join(subject.top, 'archive');
  const running = await startArchiver(t, subject, pristine);
  if (store !== null) {
    await archiveChanges(subject, running, 1);
    await store.erase();
    // The next base backup waits for 30 s, unless the archiver is new.
    await running.stop();
    const purging = await startArchiver(t, subject, pristine);
    await purging.until(() => purging.events.includes('purged'), 'the purge');
    await purging.stop();
  } else
    await running.until(() => running.events.includes('base'), 'the base backup').then(() => running.stop());
  const next = await startArchiver(t, subject, pristine);
  await archiveChanges(subject, next, 1);
  await addBase(subject, pristine);
  const revision = await archiveChanges(subject, next, 2);
  await next.stop();
  t.match(next.archiver.metrics, { damages: 0, gaps: 0 }, 'an intact archive raises no alert');
  t.match(await checkPromises(t, subject, pristine, revision, 'intact'), { exitCode: 0, revision });
  return { subject, pristine, revision };
}

for (const service of ['log', 'store'] as const) {
  test(`each file of a stopped archive of the ${service} is damaged in turn`, async (t) => {
    const { subject, pristine, revision } = await build(t, service);
    for (const name of filesIn(pristine))
      for (const fault of (Object.keys(FAULTS) as Fault[]).slice(
        0,
        name.startsWith('base') ? 5 : scaled(2, 5),
      )) {
        const what = `${name} ${fault}`;
        const archive = copyOf(subject, pristine);
        FAULTS[fault](path.join(archive, name));
        // No reader opens the lock, and so nothing else depends on it.
        if (name.startsWith('lock')) {
          await t.resolves(async () => (await lockArchive(archive))(), what);
          continue;
        }
        const status = await checkPromises(t, subject, archive, revision, what);
        if (!hasData(name)) t.equal(status.revision, revision, `${what}: nothing is lost`);
        else if (fault !== 'deleted' || !name.endsWith('.part'))
          t.match(status, { exitCode: 1, damages: [{ name }] }, what);
        if (fault !== 'deleted' && fault !== 'flipped in the middle') continue;
        const running = await startArchiver(t, subject, archive);
        const isCounted =
          fault === 'deleted' ? hasData(name) && status.exitCode === 1 : !name.startsWith('progress');
        if (isCounted)
          await running.until(() => running.archiver.metrics.damages > 0, `the count of ${what}`);
        await untilHealed(subject, running, archive, revision);
        await running.stop();
        t.equal((await checkPromises(t, subject, archive, revision, `${what}, healed`)).revision, revision);
      }
  });

  test(`each file of a running archive of the ${service} is damaged in turn`, async (t) => {
    const { subject, pristine, revision } = await build(t, service);
    const firstBase = filesIn(pristine).find((name) => name.endsWith('.backup'));
    const trial = async (name: string, fault: Fault): Promise<void> => {
      const what = `${name} ${fault}`;
      const archive = copyOf(subject, pristine);
      const running = await startArchiver(t, subject, archive);
      FAULTS[fault](path.join(archive, name));
      await running.until(() => running.archiver.metrics.damages > 0, `the count of ${what}`);
      await untilHealed(subject, running, archive, revision);
      // The replica has all slots, so only a file that cannot be fetched again may leave a trace.
      if (name !== firstBase && !/^(base|log)-.*redacted$/.test(name))
        await running.until(
          async () => (await statusOf(archive, 'full')).exitCode === 0,
          `the repair of ${what}`,
        );
      await running.stop();
      t.equal((await checkPromises(t, subject, archive, revision, what)).revision, revision);
    };
    const { bases, segments } = await new ArchiveDirectory(pristine).list();
    const expiring = segments.filter(({ last }) => last <= (bases[0]?.slot ?? 0)).map(({ name }) => name);
    for (const name of filesIn(pristine))
      if (!/^(lock|progress)/.test(name) && !expiring.includes(name))
        await Promise.all([trial(name, 'deleted'), trial(name, 'flipped in the middle')]);

    const archive = copyOf(subject, pristine);
    const running = await startArchiver(t, subject, archive);
    for (const name of filesIn(archive)) FAULTS.deleted(path.join(archive, name));
    await t.rejects(lockArchive(archive), { kind: 'locked', message: /./ }, 'the lock outlasts its files');
    await untilHealed(subject, running, archive, revision);
    const { damages } = running.archiver.metrics;
    rmSync(archive, { recursive: true, force: true, maxRetries: 10 });
    await untilHealed(subject, running, archive, await subject.write());
    t.ok(running.archiver.metrics.damages > damages, 'the loss of the directory is counted');
    await running.stop();
  });

  test(`an archiver of the ${service} that is told to stop first replaces missing files`, async (t) => {
    const subject = service === 'store' ? await storeSubject(t) : await logSubject(t);
    const archive = path.join(subject.top, 'archive');
    for (const kind of ['.part', '.backup']) {
      const running = await startArchiver(t, subject, archive, 3_600_000);
      const revision = await archiveChanges(subject, running, 2);
      rmSync(path.join(archive, filesIn(archive).findLast((name) => name.endsWith(kind)) ?? ''));
      await running.stop();
      t.match(await checkPromises(t, subject, archive, revision, kind), { exitCode: 0, revision });
    }
  });
}

test('slots that no replica has any more are covered with a new base backup, and counted once', async (t) => {
  const subject = await logSubject(t, { snapshotSlots: 8, alpha: 8 });
  const archive = path.join(subject.top, 'archive');
  let running = await startArchiver(t, subject, archive);
  await archiveChanges(subject, running, 2);
  const { name, first } = (await new ArchiveDirectory(archive).list()).segments.at(-1) ?? {
    name: '',
    first: 0,
  };
  let revision = 0;
  await running.until(async () => {
    revision = await subject.write();
    const status = (await (await fetch(`http://${subject.address}/v1/status`)).json()) as {
      logKeptFrom: number;
    };
    return status.logKeptFrom > first;
  }, 'the log to be truncated');
  flip(path.join(archive, name), 0.5);
  await running.until(() => existsSync(path.join(archive, 'damage.json')), 'the record of the damage');
  await untilHealed(subject, running, archive, revision);
  await running.stop();
  t.equal(running.archiver.metrics.damages, 1);
  t.match(await checkPromises(t, subject, archive, revision, name), {
    exitCode: 1,
    revision,
    damages: [{ name }],
    gaps: { length: 1 },
  });

  running = await startArchiver(t, subject, archive);
  await archiveChanges(subject, running, 2);
  await running.stop();
  t.equal(running.archiver.metrics.damages, 0);
});

test('retention does not delete the files before a damaged base backup', async (t) => {
  const { subject, pristine, revision } = await build(t, 'log');
  const directory = new ArchiveDirectory(pristine);
  const [older, newer] = (await directory.list()).bases.map(({ name }) => name);
  flip(path.join(pristine, newer ?? ''), 0.9);
  const found: string[] = [];
  const isIntact = async (name: string): Promise<boolean> => {
    found.push(name);
    return (await statusOf(pristine, 'full')).damages.every((each) => each.name !== name);
  };
  const laterMs = Date.now() + 3_600_000;
  await maintainArchive(directory, await ARCHIVED_LOG.read(directory), 1, laterMs, laterMs, isIntact);
  t.strictSame(found, [newer]);
  t.ok(existsSync(path.join(pristine, older ?? '')));
  t.equal(await subject.replay(pristine), revision);
});
