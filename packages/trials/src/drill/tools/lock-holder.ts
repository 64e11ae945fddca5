/**
 * The process that takes a lock and writes through it, for the drill lock-holder-paused, which pauses it. It
 * queues for the lock whenever its parent says so, and reports what becomes of its writes. Arguments: the
 * endpoints, the name of the lock, the key to write, and the ms of the lease.
 */
import { compare, connect, type KvdClient, KvdError, type Lock, op } from '@kvd/client';
import { setTimeout as sleep } from 'node:timers/promises';

export type HolderTold =
  /** A write through the lock was acknowledged. */
  | { readonly type: 'wrote' }
  /**
   * A write through the lock was refused with `code`. `accepted` says whether the cluster accepted one that
   * was sent directly.
   */
  | { readonly type: 'refused'; readonly code: string; readonly accepted: boolean };

const CONNECT_MS = 20_000;
const BETWEEN_WRITES_MS = 10;
const RETRY_MS = 50;

const [endpoints = '', name = '', key = '', ttl = '0'] = process.argv.slice(2);

function tell(told: HolderTold): void {
  process.send?.(told);
}

/** Takes the lock and writes until it is lost. @throws KvdError when it cannot be acquired */
async function hold(kv: KvdClient): Promise<void> {
  const lock = await kv.lock.acquire(name, { ttlMs: Number(ttl) });
  const code = await writeUntilLost(lock);
  tell({ type: 'refused', code, accepted: await defy(kv, lock) });
}

async function writeUntilLost(lock: Lock): Promise<string> {
  for (let count = 1; ; count++) {
    try {
      await lock.put(key, `${lock.token} ${count}`);
      tell({ type: 'wrote' });
      await sleep(BETWEEN_WRITES_MS);
    } catch (error) {
      const { code } = asKvdError(error);
      if (code === 'KVD_LOCK_LOST') return code;
      await sleep(RETRY_MS);
    }
  }
}

/**
 * The client itself refuses writes through a lock that it knows to be lost. This sends the same write to the
 * cluster directly. Returns whether it was accepted.
 */
async function defy(kv: KvdClient, lock: Lock): Promise<boolean> {
  for (;;) {
    try {
      const holds = compare.createRevision(lock.key, '=', lock.token);
      const write = op.put(key, `${lock.token} in defiance`);
      return (await kv.txn().if(holds).then(write).commit()).succeeded;
    } catch (error) {
      asKvdError(error);
      await sleep(RETRY_MS);
    }
  }
}

function asKvdError(error: unknown): KvdError {
  if (error instanceof KvdError) return error;
  throw error;
}

const client = connect({ endpoints, name: `holder-${process.pid}`, connectTimeoutMs: CONNECT_MS });

/** Holds the lock once. Tries again while the cluster does not answer. */
async function holdOnce(): Promise<void> {
  const kv = await client;
  for (;;) {
    try {
      await hold(kv);
      return;
    } catch (error) {
      asKvdError(error);
      await sleep(RETRY_MS);
    }
  }
}

process.on('message', () => void holdOnce());
process.on('disconnect', () => process.exit(0));
