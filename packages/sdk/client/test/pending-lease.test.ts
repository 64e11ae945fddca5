/** Tests a lock whose grant and transaction, which are sent together, are reordered, rejected or not answered. */
import { type Command, decodeCommand, type ErrorCode, type Response } from '@kvd/store-protocol';
import t, { type Test } from 'tap';
import { failure, setUp, until } from './support/set-up.js';

const rejection = (code: ErrorCode): Response => ({
  type: 'result',
  result: { type: 'error', code, message: '' },
});

/** `intercept` may answer a command, or withhold the answer (null). If it returns undefined, the replica answers. */
async function setUpIntercepted(
  t: Test,
  intercept: (command: Command, apply: () => Response) => Response | null | undefined,
) {
  const { cluster, kv } = await setUp(t, 1);
  const replica = cluster.replica(1);
  replica.misbehave = (request, reply) => {
    if (request.type !== 'mutate') return false;
    const response = intercept(decodeCommand(request.command), () => replica.answer(request));
    if (response) reply(response);
    return response !== undefined;
  };
  const sent = (type: Command['type']): number =>
    replica.mutations.filter((each) => each.type === type).length;
  const scans = (): number => replica.requests.filter(({ type }) => type === 'scan').length;
  return { cluster, kv, replica, sent, scans };
}

t.test('a transaction that overtook its grant is sent again', async (t) => {
  let grants = 0;
  const { cluster, kv, sent, scans } = await setUpIntercepted(t, ({ type }) =>
    type === 'lease-grant' && ++grants === 1 ? rejection('KVD_OVERLOADED') : undefined,
  );
  const lock = await kv.lock.acquire('a', { tryOnce: true });
  t.same([sent('lease-grant'), sent('txn'), scans(), cluster.leases.size], [2, 2, 0, 1]);
  t.equal((await kv.get(lock.key))?.createRevision, lock.token);
});

t.test('after lost responses, the lock is held with the token of the first attempt', async (t) => {
  let transactions = 0;
  const { cluster, kv, replica, scans } = await setUpIntercepted(t, ({ type }, apply) => {
    if (transactions > 0 || (type !== 'txn' && type !== 'lease-grant')) return undefined;
    if (type === 'txn') transactions += 1;
    apply();
    return null;
  });
  const acquiring = kv.lock.acquire('a');
  await until(() => transactions > 0);
  await replica.kill();
  await replica.restart();
  const lock = await acquiring;
  t.same([lock.token, scans(), cluster.leases.size, cluster.store.size], [1, 0, 1, 1]);
});

t.test('a lease that expired before the response arrived does not count as the lock', async (t) => {
  let transactions = 0;
  const { kv, sent } = await setUpIntercepted(t, ({ type }) => {
    // The process is suspended for longer than the TTL.
    if (type === 'txn' && ++transactions === 1)
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 550);
    return undefined;
  });
  await t.rejects(kv.lock.acquire('a', { ttlMs: 500, tryOnce: true }), { code: 'KVD_LOCK_LOST' });
  await until(() => sent('lease-revoke') > 0);
});

t.test('a contender that gives up before the grant is answered revokes the lease', async (t) => {
  const { cluster, kv } = await setUpIntercepted(t, ({ type }, apply) => {
    if (type !== 'lease-grant') return undefined;
    apply();
    return null;
  });
  const controller = new AbortController();
  const acquiring = failure(kv.lock.acquire('a', { signal: controller.signal }));
  await until(() => cluster.store.size === 1);
  controller.abort();
  t.equal((await acquiring).code, 'KVD_CLOSED');
  await until(() => cluster.leases.size === 0);
});

t.test('a lease whose id was taken is neither used nor revoked', async (t) => {
  const { kv, sent } = await setUpIntercepted(t, ({ type }, apply) => {
    if (type !== 'lease-grant') return undefined;
    apply();
    return rejection('KVD_LEASE_EXISTS');
  });
  t.equal((await failure(kv.lock.acquire('a'))).code, 'KVD_LEASE_EXISTS');
  await kv.put('later', '');
  t.equal(sent('lease-revoke'), 0);
});

t.test('a queue that is too long to compare is read instead', async (t) => {
  const { kv } = await setUpIntercepted(t, (command) =>
    command.type === 'txn' && command.ranges?.length ? rejection('KVD_TOO_LARGE') : undefined,
  );
  await kv.lock.acquire('a');
  await t.rejects(kv.lock.acquire('a', { tryOnce: true }), { code: 'KVD_CONDITION_FALSE' });
});
