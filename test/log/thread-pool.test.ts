/** The log does not depend on Node.js's thread pool, which it shares with the application. */
import { execFileSync } from 'node:child_process';
import { closeSync, constants, open, openSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'tap';
import { Counter, logCluster, PATIENT, until } from './support/counter-logs.js';

const POOL_THREADS = Number(process.env['UV_THREADPOOL_SIZE'] ?? 4);

test('commands are committed while every thread of the pool is busy', {
  skip: process.platform !== 'linux',
}, async (t) => {
  const { open: openLog, dataOf } = await logCluster(t, 1);
  const log = await openLog(new Counter());
  const pipe = join(dataOf(1), 'pipe');
  execFileSync('mkfifo', [pipe]);
  // Writes use the pool until the log's own thread has started.
  await until(async () => {
    // Opening a pipe for reading blocks until it has a writer.
    const blocked = Array.from(
      { length: POOL_THREADS },
      () => new Promise<number>((resolve) => open(pipe, 'r', (_error, fd) => resolve(fd))),
    );
    const isCommitted = await log.submit(1, { timeoutMs: 2_000 }).then(
      () => true,
      () => false,
    );
    const writer = openSync(pipe, constants.O_RDWR);
    for (const fd of [...(await Promise.all(blocked)), writer]) closeSync(fd);
    return isCommitted;
  });
  t.ok((await log.submit(1, PATIENT)) >= 2);
});
