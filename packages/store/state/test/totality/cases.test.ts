/** Regression tests: individual inputs, other than queue records, that caused apply, a restart or a reader to fail. */
import {
  type Command,
  decodeCommand,
  encodeCommand,
  CLUSTER_VERSION,
  type TxnParts,
  NO_ORIGIN,
  op,
  INTERNAL_TOKEN,
  tokenIdOf,
  versionOf,
} from '@kvd/store-protocol';
import t from 'tap';
import { RecordCache } from '../../src/persistence/record-cache.js';
import { keyed, put } from '../helpers.js';
import { Replicas } from './replicas.js';

const origin = NO_ORIGIN;
const rights = { admin: false, grants: [], endsMs: 0, rate: 0 };

async function applyAndRestart(replicas: Replicas, command: Uint8Array): Promise<string | undefined> {
  const [result] = await replicas.run([command]);
  await replicas.compareReads();
  await replicas.restart();
  await replicas.compareReads();
  return result?.type;
}

t.test('a replica restarts with a stored result whose job ids take three bytes per character', async (t) => {
  const success = Array.from({ length: 160 }, (_, i) =>
    op.enqueue('q', 1, { id: `${i}${'名'.repeat(340)}` }),
  );
  const command = keyed('k', { type: 'txn', origin, compares: [], success, failure: [] });
  t.equal(
    await applyAndRestart(await Replicas.start(versionOf('jobs'), false), encodeCommand(command)),
    'txn',
  );
});

t.test(
  'the history can be read across a revision in which a queue removed the only key that was put',
  async (t) => {
    const replicas = await Replicas.start(versionOf('jobs'), false);
    const success = [op.put('kvd/queue/r/worker/w', '{"room":1}', { lease: 7 })];
    await replicas.run([encodeCommand({ type: 'txn', origin, compares: [], success, failure: [] })]);
    const key = 'kvd/queue/r/ready/0000000000000001';
    t.equal(await applyAndRestart(replicas, encodeCommand(put(key, 'no such job'))), 'put');
    t.equal(replicas.first.get(Buffer.from(key)), null);
    t.equal(await applyAndRestart(replicas, encodeCommand(put('after', ''))), 'put');
  },
);

t.test(
  'a token with a far-future expiry can be created while the wall clock is behind cluster time',
  async (t) => {
    const replicas = await Replicas.start(versionOf('jobs'), false);
    replicas.wallMs = 1;
    const far = { ...rights, endsMs: Number.MAX_SAFE_INTEGER };
    const command: Command = {
      type: 'token-create',
      origin,
      name: 'far',
      token: tokenIdOf('far'),
      rights: far,
    };
    t.equal(await applyAndRestart(replicas, encodeCommand(command)), 'done');
  },
);

t.test(
  'a name that is valid only in a newer Unicode version is rejected in a request, but is applied from the log and loaded',
  async (t) => {
    const unassigned = '\u{50000}';
    const create = (name: string): Command =>
      keyed('k', { type: 'token-create', origin, name, token: tokenIdOf('x'), rights });
    t.throws(() => encodeCommand(create(unassigned)), { code: 'KVD_BAD_REQUEST' });
    const bytes = Buffer.from(encodeCommand(create('XXXX')));
    bytes.write(unassigned, bytes.indexOf('XXXX'));
    t.throws(() => decodeCommand(bytes), { code: 'KVD_BAD_REQUEST' });

    const replicas = await Replicas.start(versionOf('jobs'), false);
    t.equal(await applyAndRestart(replicas, bytes), 'done');
    t.ok(replicas.first.authReport(INTERNAL_TOKEN, 0, true).tokens.some(({ name }) => name === unassigned));
  },
);

t.test(
  'replicas agree on a range from which a queue has removed many keys earlier in the batch',
  async (t) => {
    const replicas = await Replicas.start(CLUSTER_VERSION, false);
    const txn = (parts: Partial<TxnParts>): Uint8Array =>
      encodeCommand({ type: 'txn', origin, compares: [], success: [], failure: [], ...parts });
    for (let i = 0; i < 22; i += 1)
      await replicas.run([txn({ success: Array.from({ length: 500 }, () => op.enqueue('r', 1)) })]);
    // Only this replica has to read the range from its disk.
    await replicas.restart();
    const ready = { from: Buffer.from('kvd/queue/r/ready/'), to: Buffer.from('kvd/queue/r/ready0') };
    const [, compared] = await replicas.run([
      txn({ success: [op.put('kvd/queue/r/worker/w', '{"room":1024}', { lease: 7 })] }),
      txn({ ranges: [{ ...ready, target: 'count', comparison: '=', number: 11_000 - 1_024 }] }),
    ]);
    t.match(compared, { succeeded: true });
  },
);

t.test('the cache ignores a key that is too long for it', async (t) => {
  const cache = new RecordCache(64 * 1024 * 1024);
  const key = 'k'.repeat(70_000);
  cache.set(key, null);
  t.equal(cache.get(key), undefined);
});
