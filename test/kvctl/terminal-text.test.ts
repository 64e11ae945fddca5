/** No text that a user has stored can make the output of kvctl control a terminal. */
import { connect } from '@kvd/client';
import t from 'tap';
import { jsonLines, kvctlBin, runProgram, startCluster } from '../support/cluster.js';
import { until } from '../support/kvd-process.js';
import { HAS_TERMINAL, onTerminal } from '../support/terminal.js';

/** Clears the screen in two ways, deletes, reverses the direction of writing, and is invisible. */
const TEXT = 'a\u001b[2J\u009b2J\u007f\u202e\u200bz';
// oxlint-disable-next-line no-control-regex -- they are what the test looks for
const INTERPRETED = /[\u001b\u009b\u007f\u202e\u200b]/;

const cluster = await startCluster({ replicas: 1 });
t.teardown(() => cluster.close());
const env = { KVCTL_ENDPOINTS: cluster.endpoints.join() };

const kv = await connect({ endpoints: cluster.endpoints, principal: TEXT });
await kv.put(`key/${TEXT}`, TEXT, { reason: TEXT });
await kv.put('value', TEXT);
await kv.journal('journal').append(TEXT);
const queue = kv.queue('queue');
await queue.add(TEXT, { id: 'job', attempts: 1 });
const worker = queue.work(
  async (job) => {
    await job.step(TEXT, () => TEXT);
    throw new Error(TEXT);
  },
  { onFailed: () => undefined },
);
await until(async () => (await queue.status()).failed === 1, 'the job has failed');
await worker.close();
await queue.schedule('schedule', { everyMs: 3_600_000 }, TEXT);
await kv.close();

const COMMANDS = [
  'scan key/',
  'log --prefix key/',
  'search 2J',
  'dump key/',
  'journal read journal --details',
  'queue list queue',
  'queue show queue job',
  'queue history queue job',
  'queue failed queue',
  'queue schedules queue',
];

for (const format of ['text', 'json'])
  t.test(`results in ${format} are escaped`, async (t) => {
    for (const command of COMMANDS) {
      const { stdout, stderr } = await runProgram(kvctlBin, [...command.split(' '), '-o', format], { env });
      t.match(stdout, /\\u202e\\u200bz/, `${command} shows the text ${stderr}`);
      t.notMatch(stdout, INTERPRETED, command);
    }
  });

t.test('messages are escaped, and JSON keeps its value', async (t) => {
  for (const format of ['text', 'json']) {
    const { stderr } = await runProgram(kvctlBin, ['run', TEXT, '-o', format], { env });
    t.match(stderr, /cannot read a.*\\u202e/);
    t.notMatch(stderr, INTERPRETED);
  }
  const dumped = await runProgram(kvctlBin, ['dump', 'key/'], { env });
  t.same(jsonLines(dumped), [{ key: `key/${TEXT}`, value: TEXT }]);
});

t.test('a field cannot pass for other columns or lines', async (t) => {
  const forger = await connect({ endpoints: cluster.endpoints, principal: 'ann\tone\n2' });
  await forger.journal('forged').append('two');
  await forger.close();
  const { stdout } = await runProgram(kvctlBin, ['journal', 'read', 'forged', '--details'], { env });
  t.match(stdout, /^1\t\S+\tann\\tone\\n2\ttwo\n$/);
});

t.test('exact bytes go to a pipe, and not to a terminal', { skip: !HAS_TERMINAL }, async (t) => {
  t.equal((await runProgram(kvctlBin, ['get', 'value'], { env })).stdout, `${TEXT}\n`);
  const run = (...words: string[]) => onTerminal(t, [process.execPath, kvctlBin, ...words], env);
  t.ok(await run('get', 'value').waitForOutput(/^a\\x1b\[2J\\x9b2J\\x7f\\u202e\\u200bz\r\n/));
  t.ok(await run('snapshot', 'save', '-').waitForOutput(/^kvctl: a backup is not written to a terminal/));
});
