/**
 * A workload client that holds a distributed lock. It has a lease and a key attached to that lease, and its writes
 * carry the key's create revision as a fencing token. At the end it revokes the lease, disappears, or sleeps until the
 * lease has expired and then writes once more, as a paused process would.
 *
 * Each result is reported to the simulator's `guarantees` checker. A transaction succeeds if its compares hold.
 */
import { op } from '@kvd/protocol';
import { runWorker } from './queue-worker.js';
import { bytes, fencedKeyOf, lockAt } from './keys.js';
import { mutateOnce, resultOf, type WorkloadTask } from './requests.js';
import type { TxnParts } from './transactions.js';

const ACQUIRE_ATTEMPTS = 4;
const LEASE_NOT_FOUND = ['KVD_LEASE_NOT_FOUND'] as const;

export function holdLock(task: WorkloadTask): void {
  const { caller, stream, ttlMs = 0 } = task;
  // Holding a lock takes a long time, so let the client start its next operation now.
  task.done();
  const beganMs = caller.clock.nowMs;
  // Some clients choose their lease id, so that ids collide. Short and long ids sort differently.
  const ids = stream('lease-id');
  const id = ids.chance(0.4) && { id: ids.pick([7n, 2n ** 62n + 1n]) };
  mutateOnce(
    caller,
    (origin) => ({ type: 'lease-grant', origin, ttlMs, ...id }),
    (_, response) => {
      const lease = resultOf(response, 'lease')?.lease;
      if (lease === undefined) return;
      caller.guarantees.onLeaseGranted(lease, ttlMs, beganMs);
      // Half of the holders also run a queue worker on the same lease.
      const workerRandom = stream('worker');
      if (workerRandom.chance(0.5)) runWorker(caller, lease, ttlMs * 0.3, workerRandom);
      holdWith(task, lease, ttlMs);
    },
    ['KVD_LEASE_EXISTS', 'KVD_LEVEL_TOO_LOW'],
  );
}

/** Competes for the lock with a granted lease, writes a few times while holding it, and then ends. */
function holdWith(
  { caller, index, random, key: lockIndex }: WorkloadTask,
  lease: number,
  ttlMs: number,
): void {
  const { clock, guarantees } = caller;
  const lock = lockAt(lockIndex);
  const key = bytes(lock);
  /** The fencing token: the create revision of the lock's key, or 0 until this client has acquired the lock. */
  let token = 0;
  let isFinished = false;
  const rounds = random.integer(1, 5);
  // Some holders send their keep-alive at the last moment or a little later.
  const everyMs = ttlMs * random.pick([0.3, 0.5, 0.9, 1, 1.05]);
  keepAlive();
  acquire(1);

  function keepAlive(): void {
    clock.after(everyMs, () => {
      if (isFinished || caller.isRetired) return;
      caller.mutate(
        { type: 'lease-keep-alive', lease },
        { retrySafe: true, forMs: ttlMs, accepts: LEASE_NOT_FOUND },
        (outcome, _, sentMs) => {
          if (outcome === 'ok') guarantees.onLeaseKeptAlive(lease, sentMs);
          if (outcome === 'refused') isFinished = true;
        },
      );
      keepAlive();
    });
  }

  function acquire(tries: number): void {
    const success = [op.put(key, `holder ${index}`, { lease })];
    send(
      { compares: [{ key, target: 'exists', exists: false }], success, failure: [op.get(key)] },
      (succeeded, revision) => {
        if (succeeded) {
          token = revision;
          guarantees.onLockAcquired(lock, token);
          write(1);
        } else if (succeeded === null || tries >= ACQUIRE_ATTEMPTS) end();
        else later(0.2, 0.8, () => acquire(tries + 1));
      },
    );
  }

  /** Writes with its fencing token for as long as the writes are accepted. */
  function write(round: number): void {
    writeFenced((accepted) => {
      if (!accepted) isFinished = true;
      else if (round < rounds) later(0.1, 0.5, () => write(round + 1));
      else end();
    });
  }

  function writeFenced(then?: (accepted: boolean | null) => void): void {
    const success = [op.put(fencedKeyOf(lock), String(token))];
    send(
      {
        compares: [{ key, target: 'create-revision', comparison: '=', number: token }],
        success,
        failure: [],
      },
      (succeeded, revision) => {
        if (succeeded) guarantees.onFencedWrite(lock, token, revision);
        then?.(succeeded);
      },
    );
  }

  function end(): void {
    const how = random.pick(['revoke', 'abandon', 'sleep']);
    isFinished = true;
    if (how === 'sleep' && token > 0) later(0.9, 2.5, writeFenced);
    else if (how !== 'abandon')
      mutateOnce(
        caller,
        (origin) => ({ type: 'lease-revoke', origin, lease }),
        () => undefined,
        LEASE_NOT_FOUND,
      );
  }

  /** Waits for `low` to `high` times the lease's TTL. */
  function later(low: number, high: number, run: () => void): void {
    clock.after(ttlMs * random.between(low, high), () => {
      if (!caller.isRetired) run();
    });
  }

  /** Sends a transaction. `succeeded` is null if it was rejected or its outcome is unknown. */
  function send(parts: TxnParts, then: (succeeded: boolean | null, revision: number) => void): void {
    mutateOnce(
      caller,
      (origin) => ({ type: 'txn', origin, ...parts }),
      (_, response) => {
        const { succeeded = null, revision = 0 } = resultOf(response, 'txn') ?? {};
        guarantees.onRevisionSeen(revision);
        then(succeeded, revision);
      },
      LEASE_NOT_FOUND,
    );
  }
}
