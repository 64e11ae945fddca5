/** What the test runner passes on to the processes that a test starts. */
import { spawnSync } from 'node:child_process';
import { test } from 'tap';

test('a process that a test starts prints its warnings', async (t) => {
  const { stderr } = spawnSync(process.execPath, ['--eval', "process.emitWarning('heard')"], {
    encoding: 'utf8',
  });
  t.match(stderr, /Warning: heard/);
});
