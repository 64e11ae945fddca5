/** Tests `kvctl archive` with real replicas. test/backup/archive.nightly.test.ts kills the archiver more often. */
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { runArchiveScenario } from '../../../../test/backup/support/archive-scenario.js';
import { Archiver, contentOf, restored } from '../../../../test/backup/support/archiver.js';
import { jsonLines, kvctlBin, kvdBin, runProgram, startCluster } from '../../../../test/support/cluster.js';
import { http, until } from '../../../../test/support/kvd-process.js';
import { testSeed } from '../../../../test/support/random.js';

test('an archiver that is killed under load still archives every revision', async (t) => {
  await runArchiveScenario(t, { seed: testSeed(), kills: 2, revisions: 2, writes: 200 });
});

test('a restore point is selected by timestamp; a gap is reported, and no revision within it can be restored', async (t) => {
  // With these flags the replica retains almost none of its log.
  const flags = ['--snapshot-slots', '1', '--alpha', '16'];
  let program = kvdBin;
  const cluster = await startCluster({ replicas: 1, flags, programOf: () => program });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const archiver = new Archiver(t, cluster.endpoints);
  const { revision: first } = await kv.put('a', '1');
  archiver.start();
  await archiver.until(first);
  const { revision: second } = await kv.put('a', '2');
  await archiver.until(second);
  const atMs = Date.parse(String((await archiver.status())['to']));
  await cluster.waitFor('a later ms', () => (Date.now() > atMs + 1 ? true : undefined));
  const { revision: third } = await kv.delete('a');
  await archiver.until(third);

  const other = await archiver.kvctl('run', '-e', cluster.address(1));
  t.match(other, { code: 4, stderr: /KVCTL_ARCHIVE_LOCKED/ }, 'nobody else writes to it');

  const scratch = path.join(archiver.directory, '..', 'scratch');
  mkdirSync(scratch);
  const moment = ['--at', new Date(atMs).toISOString(), '--scratch', scratch, '--revision-step', '100'];
  await restored(t, cluster, archiver, moment, async (copy, said) => {
    t.match(said, { revision: second + 100, archive: { revision: second } });
    t.equal((await copy.get('a'))?.text(), '2');
  });
  t.same(readdirSync(scratch), [], 'nothing is left of the work');
  const early = await archiver.kvctl(
    'restore',
    '--at',
    '2001-01-01',
    '--data',
    'x',
    '--peers',
    '1=127.0.0.1:1',
  );
  t.match(early, { code: 4, stderr: /does not cover 2001-01-01T.*: it covers 20.*\(revision \d+ to \d+\)/ });

  for (const [wrong, said] of [
    [['--at', '2026-02-30'], /expected a time .*, got '2026-02-30'/],
    [['--scratch', '/does/not/exist'], /no such directory/],
  ] as const)
    t.match(await archiver.kvctl('restore', ...wrong, '--data', 'x', '--peers', '1=127.0.0.1:1'), {
      code: 2,
      stderr: said,
    });

  await archiver.end('SIGTERM');
  await cluster.stop(1);
  // Make the replica forget the archiver, as it would after a day.
  rmSync(path.join(cluster.dataDir(1), 'log-readers'));
  await cluster.restart(1);
  let lost = 0;
  for (let i = 0; i < 100; i += 1) lost = (await kv.put('b', String(i))).revision;
  await cluster.waitFor(
    'a shorter log',
    async () => ((await cluster.status(1))?.cutThrough ?? 0) > 50 || undefined,
  );
  const [port = 0] = await freePorts(1);
  archiver.start('--metrics', String(port));
  await archiver.until(lost);
  t.match(archiver.events('gap'), [{ event: 'gap' }]);
  t.match((await archiver.status())['gaps'], [{ afterRevision: third, beforeRevision: lost }]);
  const told = await http(port, 'GET', '/metrics');
  t.match(
    told.text,
    new RegExp(`^kvd_archive_behind_seconds \\d[^]*\\nkvd_archive_revision ${lost}\\n`, 'm'),
  );
  t.match(told.text, '\nkvd_archive_gaps_total 1\n');
  const peers = ['--data', 'x', '--peers', '1=127.0.0.1:1'];
  const within = await archiver.kvctl('restore', '--revision', String(third + 9), ...peers);
  t.match(within, { code: 4, stderr: /does not cover revision .* and / }, 'both ranges are named');
  const had = await contentOf(kv);
  await restored(t, cluster, archiver, [], async (copy) => t.same(await contentOf(copy), had));

  // The gap alone causes exit code 1. A flipped bit is also detected, and its file is named.
  t.match(await archiver.kvctl('check'), { code: 1, stdout: /"damages":\[\]/ });
  // The restore below needs the last segment before the gap, which begins before slot 50. One after the gap may exist.
  const isBeforeGap = (file: string): boolean => Number(/^log-(\d+)-\d+\.part$/.exec(file)?.[1]) < 50;
  const name = readdirSync(archiver.directory).findLast(isBeforeGap) ?? '';
  const file = path.join(archiver.directory, name);
  const bytes = readFileSync(file);
  // This is in the first block, because damage after the target would not matter.
  const offset = 48;
  bytes[offset] = (bytes[offset] ?? 0) ^ 4;
  writeFileSync(file, bytes);
  const checked = await archiver.kvctl('check');
  t.match(jsonLines(checked), [{ damages: [{ name, reason: /checksum|hash/ }] }]);
  const damaged = await archiver.kvctl('restore', '--revision', String(third), ...peers);
  t.match(damaged, { code: 4, stderr: new RegExp(name) }, 'nothing is made of it');

  // Once the clocks of the replica and the archiver are three days ahead, everything but the current state is older
  // than a day.
  const ahead = (bin: string): string => {
    const file = path.join(archiver.directory, '..', `${path.basename(bin)}-ahead.mjs`);
    const shift = 'const now = Date.now; Date.now = () => now() + 3 * 86_400_000;';
    writeFileSync(file, `${shift}\nawait import(${JSON.stringify(pathToFileURL(bin).href)});\n`);
    return file;
  };
  await archiver.end('SIGTERM');
  await cluster.stop(1);
  program = ahead(kvdBin);
  await cluster.restart(1);
  const { revision: later } = await kv.put('b', 'days later');
  archiver.program = ahead(kvctlBin);
  archiver.start('--keep', '1d');
  await archiver.until(later);
  await until(async () => archiver.events('base').at(-1)?.['revision'] === later, 'a new base snapshot');
  await archiver.end('SIGTERM');
  archiver.start('--keep', '1d');
  await until(async () => (await archiver.kvctl('check')).code === 0, 'the end of what is old and damaged');
  t.match(await archiver.status(), { gaps: [], damages: [], revision: later });
  await archiver.end('SIGTERM');
  t.match(archiver.events('base').at(-1), { revision: later, why: /expire/ }, 'a small log gets a base too');
  const stranger = await startCluster({ replicas: 1 });
  t.teardown(() => stranger.close());
  const foreign = await archiver.kvctl('run', '-e', stranger.address(1));
  t.match(
    foreign,
    { code: 4, stderr: /is an archive of cluster .* belongs to/ },
    'nor one of another cluster',
  );
  const home = await runProgram(kvctlBin, ['archive', 'run', cluster.dir, '-e', cluster.address(1)]);
  t.match(home, { code: 4, stderr: /is not empty and is not an archive/ });
});
