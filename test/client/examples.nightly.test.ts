/**
 * The example programs of @kvd/client work on a real cluster. Each runs twice, because keys that the first run left
 * must not disturb the second.
 */
import { readdirSync } from 'node:fs';
import path from 'node:path';
import t from 'tap';
import { root, runProgram, startCluster } from '../support/cluster.js';

/** Lines that each program writes to stdout. */
const expected: Readonly<Record<string, readonly string[]>> = {
  'live-config.mjs': ['colour: red', 'colour is now blue', 'colour: not set'],
  'config.mjs': ['version 8: 8 settings'],
  'lock.mjs': ['ann was in', 'bob was in', 'cleo was in', 'report: 3 entries'],
  'election.mjs': ['leader: ann', 'leader: bob'],
  'watch.mjs': ['the copy has caught up'],
  'jobs.mjs': [
    'welcome-bob failed 2 times: Error: bob has no address',
    'sent/welcome-ann: ann@example.com',
    'sent/welcome-bob: bob@example.com',
  ],
  'enrollment.mjs': [
    'mail to patient@example.com: Please sign the consent form',
    'the patient is enrolled, and gets a reminder in 7 days',
  ],
  'registry.mjs': ['services: mail, web', 'gone: web', 'services: mail', 'web is no longer registered'],
};

const examples = path.join(root, 'packages/sdk/client/examples');

t.test('every example of @kvd/client prints what it should, also the second time', async (t) => {
  const cluster = await startCluster({ replicas: 3 });
  t.teardown(() => cluster.close());
  const elsewhere = ['shop.mjs', 'every-minute.mjs', 'order-steps.mjs', 'worker.py'];
  t.same(
    readdirSync(examples).sort(),
    [...Object.keys(expected), ...elsewhere].sort(),
    'every example is tested',
  );
  for (const [name, lines] of Object.entries(expected)) {
    for (const run of ['once', 'and again']) {
      const { code, stdout, stderr } = await runProgram(path.join(examples, name), [
        cluster.endpoints.join(','),
      ]);
      t.equal(stderr, '');
      t.equal(code, 0);
      // Sorted, because concurrent clients are served in any order.
      t.same(stdout.trimEnd().split('\n').sort(), [...lines].sort(), `${name} ${run}`);
    }
  }
});
