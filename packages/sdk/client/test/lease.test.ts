/** Tests when the holder of a lease considers it lost. */
import { KvdError } from '@kvd/client';
import t from 'tap';
import type { Caller } from '../src/requests/caller.js';
import { Leases } from '../src/lease.js';

t.test('a lease is lost when its TTL elapses', async (t) => {
  let nowMs = 1_000;
  const caller = {
    driver: { closedSignal: new AbortController().signal },
    mutate: async () => ({ id: 7, ttlMs: 10_000 }),
    submitIdempotent: async () => ({ ttlMs: 10_000 }),
  } as unknown as Caller;
  const lease = await new Leases(caller, () => nowMs).grant({ ttlMs: 10_000 });
  const pass = (ms: number): void => {
    nowMs += ms;
    lease.checkExpiry();
  };
  pass(9_999);
  t.notOk(lease.signal.aborted);
  await lease.keepAliveOnce();
  pass(9_999);
  t.notOk(lease.signal.aborted, 'it was kept alive');
  pass(1);
  t.match(lease.signal, { aborted: true, reason: { code: 'KVD_LEASE_NOT_FOUND' } });
});

t.test('after a failed revocation, the lease is still kept alive', async (t) => {
  let kept = 0;
  const caller = {
    driver: { closedSignal: new AbortController().signal },
    mutate: async ({ type }: { type: string }) => {
      if (type === 'lease-grant') return { id: 7, ttlMs: 1_500 };
      throw new KvdError('KVD_UNAVAILABLE', 'no leader');
    },
    submitIdempotent: async () => {
      kept += 1;
      return { ttlMs: 1_500 };
    },
  } as unknown as Caller;
  const leases = new Leases(caller);
  const lease = await leases.grant({ ttlMs: 1_500, keepAlive: true });
  await t.rejects(lease.revoke(), { code: 'KVD_UNAVAILABLE' });
  const before = kept;
  while (kept === before) await new Promise((resolve) => setTimeout(resolve, 5));
  t.notOk(lease.signal.aborted);
  lease.stopKeepAlive();
  await t.rejects(lease.revoke(), { code: 'KVD_UNAVAILABLE' });
  // The lease's own timer does not keep the process alive.
  while (!lease.signal.aborted) await new Promise((resolve) => setTimeout(resolve, 5));
  t.match(lease.signal.reason, { code: 'KVD_LEASE_NOT_FOUND' }, 'it ends by itself');
});
