/**
 * The child process of the fault injection test `lock-holder-paused`. The test pauses this process until it loses its
 * lock, and checks that it can no longer write afterward.
 *
 * On each message from the parent, the process acquires the lock and writes in a loop. It sends the parent `wrote`
 * after each write, and a `WriteRejection` once the lock is lost. Its arguments are the endpoints, the lock name, the
 * key to write, and the lease TTL in ms.
 */
import { compare, connect, KvdError, op } from '@kvd/client';
import { setTimeout as sleep } from 'node:timers/promises';

/** A write under the lock was rejected. */
export interface WriteRejection {
  /** The error code that the client returned. */
  readonly code: string;
  /** True if the cluster accepted a write that bypassed the client's own check, which would be a bug. */
  readonly accepted: boolean;
}

const CONNECT_MS = 20_000;
const BETWEEN_WRITES_MS = 10;
const RETRY_MS = 50;

const [endpoints = '', name = '', key = '', ttl = '0'] = process.argv.slice(2);
const client = connect({ endpoints, name: `holder-${process.pid}`, connectTimeoutMs: CONNECT_MS });

/** Retries while the cluster is unavailable, until `attempt` returns. */
async function withRetries<T>(attempt: () => Promise<T>): Promise<T> {
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
      await sleep(RETRY_MS);
    }
  }
}

/** Takes the lock and writes until it is lost. */
async function hold(): Promise<WriteRejection> {
  const kv = await client;
  const lock = await withRetries(() => kv.lock.acquire(name, { ttlMs: Number(ttl) }));
  let count = 0;
  const code = await withRetries(async () => {
    try {
      for (;;) {
        await lock.put(key, `${lock.token} ${++count}`);
        process.send?.('wrote');
        await sleep(BETWEEN_WRITES_MS);
      }
    } catch (error) {
      if (error instanceof KvdError && error.code === 'KVD_LOCK_LOST') return error.code;
      throw error;
    }
  });
  // The client itself rejects writes under a lock that it knows to be lost. To test the cluster too, send the write as
  // a plain transaction. `lock.token` is the fencing token: the revision at which the lock's key was created.
  const holds = compare.createRevision(lock.key, '=', lock.token);
  const { succeeded } = await withRetries(() =>
    kv
      .txn()
      .if(holds)
      .then(op.put(key, `${lock.token} in defiance`))
      .commit(),
  );
  return { code, accepted: succeeded };
}

process.on('message', () => void hold().then((rejection) => process.send?.(rejection)));
process.on('disconnect', () => process.exit(0));
