/** What an archive has when its archiver stops, and what wrong clocks do to it. */
import path from 'node:path';
import { restoreFromArchive } from '@kvd/recovery';
import { type Test, test } from 'tap';
import { call, kvctl } from '../log/support/admin.js';
import { Counters, freeAddress, PATIENT } from '../log/support/counters.js';
import { until } from '../support/kvd-process.js';
import { archiveChanges, logSubject, startArchiver, storeSubject } from './support/archive-subjects.js';
import { Archiver } from './support/archiver.js';

/** Moves this process's wall clock. Returns the function that corrects it. */
function moveClock(t: Test, byMs: number): () => void {
  const { now } = Date;
  const correct = (): void => void (Date.now = now);
  Date.now = () => now() + byMs;
  t.teardown(correct);
  return correct;
}

for (const [service, open] of [
  ['log', logSubject],
  ['store', storeSubject],
] as const)
  test(`on SIGTERM, the archiver of the ${service} first saves what has been acknowledged`, async (t) => {
    const subject = await open(t);
    const archiver = new Archiver(t, [subject.address], [], subject.top);
    for (let run = 1; run <= 2; run += 1) {
      archiver.start();
      // In the first run, the base backup has only just been requested.
      await until(() => archiver.events('following').length === run, 'the stream');
      const revision = await subject.write();
      t.equal(await archiver.end('SIGTERM'), 0);
      t.equal(await subject.replay(archiver.directory), revision);
    }
    t.strictSame(archiver.events('unsaved'), []);
  });

for (const byMs of [600_000, -600_000])
  test(`an archiver whose clock is off by ${byMs} ms dates the archive by the cluster's`, async (t) => {
    const subject = await storeSubject(t);
    const archive = path.join(subject.top, 'archive');
    const correct = moveClock(t, byMs);
    const running = await startArchiver(t, subject, archive);
    const revision = await archiveChanges(subject, running, 1);
    t.ok(running.archiver.metrics.behindMs < 300_000);
    correct();
    const atMs = Date.now();
    moveClock(t, byMs);
    const restoreAt = async (timeMs: number): Promise<number> => {
      const restored = await restoreFromArchive(archive, { atMs: timeMs }, { scratch: subject.top });
      const reached = restored.state.revision;
      await restored.close();
      return reached;
    };
    await running.until(async () => (await restoreAt(atMs).catch(() => 0)) === revision, 'that time');
    await running.stop();
    correct();
    await t.rejects(restoreAt(Date.now() + 1_000), { kind: 'out-of-range', message: /./ });
  });

test("kvctl status and a metric show that the log's time is ahead of a corrected clock", async (t) => {
  const listen = await freeAddress();
  const log = await new Counters(t).open('1', { listen, admin: true });
  const aheadSeconds = async (): Promise<number> =>
    Number(/^kvd_machine_time_ahead_seconds\S* (\S+)$/m.exec((await call(listen, '/metrics')).text)?.[1]);
  await log.submit(1, PATIENT);
  t.ok((await aheadSeconds()) < 1);
  t.notMatch((await kvctl(log, 'status')).stdout, /ahead/);
  const correct = moveClock(t, 8 * 3_600_000);
  await log.submit(1, PATIENT);
  correct();
  t.ok((await aheadSeconds()) > 7 * 3_600);
  t.match((await kvctl(log, 'status')).stdout, /log's time is .* ahead/);
});
