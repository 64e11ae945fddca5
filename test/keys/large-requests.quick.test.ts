/** Deletes a prefix that holds more data than one revision can delete, on a real process. */
import type { KvdError } from '@kvd/client';
import { test } from 'tap';
import { kvctlBin, runProgram, startCluster } from '../support/cluster.js';

/** The values total more than 64 MiB. */
const KEYS = 66;
const VALUE = Buffer.alloc(1024 * 1024, 'v');

test('deleting a prefix that is too large for one revision fails in the client, and kvctl deletes it in batches', async (t) => {
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  for (let i = 0; i < KEYS; i += 1) await kv.put(`big/${i}`, VALUE);
  const refused = await kv.delete({ prefix: 'big/' }).catch((error: KvdError) => error);
  t.match(refused, { code: 'KVD_TOO_LARGE', outcome: 'not-done' });
  t.equal(await kv.count({ prefix: 'big/' }), KEYS, 'nothing was done');
  const env = { KVCTL_ENDPOINTS: cluster.endpoints.join(',') };
  const args = ['--timeout', '60000', '--output', 'json', 'del', '--prefix', 'big/'];
  const { code, stdout, stderr } = await runProgram(kvctlBin, args, { env });
  t.equal(code, 0, stderr);
  t.match(JSON.parse(stdout), { deleted: KEYS });
  t.match(stderr, /deleted \d+ so far\n/, 'it tells after each part how much is deleted');
  t.equal(await kv.count({ prefix: 'big/' }), 0);
});
