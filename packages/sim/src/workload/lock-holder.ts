/**
 * A workload client that holds a distributed lock. It has a lease and a key attached to that lease, and its writes
 * carry the key's create revision as a fencing token. At the end it revokes the lease, disappears, or sleeps until the
 * lease has expired and then writes once more, as a paused process would.
 *
 * `caller` is the simulated client. Each result is reported to its `guarantees` checker. A transaction succeeds if its
 * compares hold. `mutateOnce()` sends a command at most once, with a session and sequence number (`origin`).
 */
import { op } from '@kvd/protocol';
import { runWorker } from './queue-worker.js';
import { bytes, fencedKeyOf, lockAt } from './keys.js';
import { mutateOnce, resultOf, type WorkloadTask } from './requests.js';
import type { TxnParts } from './transactions.js';

/** `indeterminate`: the transaction was rejected with an error, or no response arrived. */
type TxnOutcome = 'succeeded' | 'compare-failed' | 'indeterminate';

const ACQUIRE_ATTEMPTS = 4;
const LEASE_NOT_FOUND = ['KVD_LEASE_NOT_FOUND'] as const;

export function holdLock(task: WorkloadTask): void {
  const { caller, stream, ttlMs = 0 } = task;
  // Holding a lock takes a long time, so let the client start its next operation now.
  task.done();
  const beganMs = caller.clock.nowMs;
  // Some clients choose their lease id, so that ids collide. Short and long ids sort differently.
  const leaseIdRandom = stream('lease-id');
  const chosenId = leaseIdRandom.chance(0.4) && { id: leaseIdRandom.pick([7n, 2n ** 62n + 1n]) };
  mutateOnce(
    caller,
    (origin) => ({ type: 'lease-grant', origin, ttlMs, ...chosenId }),
    (_, response) => {
      const lease = resultOf(response, 'lease')?.lease;
      if (lease === undefined) return;
      caller.guarantees.onLeaseGranted(lease, ttlMs, beganMs);
      // Half of the holders also run a queue worker on the same lease.
      const workerRandom = stream('worker');
      if (workerRandom.chance(0.5)) runWorker(caller, lease, ttlMs * 0.3, workerRandom);
      acquireAndHold(task, lease, ttlMs);
    },
    ['KVD_LEASE_EXISTS', 'KVD_LEVEL_TOO_LOW'],
  );
}

/** Competes for the lock with a granted lease, writes a few times while holding it, and then ends. */
function acquireAndHold(
  { caller, index, random, key: lockIndex }: WorkloadTask,
  lease: number,
  ttlMs: number,
): void {
  const { clock, guarantees } = caller;
  const lock = lockAt(lockIndex);
  const key = bytes(lock);
  /** The fencing token: the create revision of the lock's key, or 0 until this client has acquired the lock. */
  let fencingToken = 0;
  let isFinished = false;
  const rounds = random.integer(1, 5);
  // Some holders send their keep-alive at the last moment or a little later.
  const keepAliveIntervalMs = ttlMs * random.pick([0.3, 0.5, 0.9, 1, 1.05]);
  keepAlive();
  acquire(1);

  function keepAlive(): void {
    clock.after(keepAliveIntervalMs, () => {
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

  function acquire(attempt: number): void {
    const success = [op.put(key, `holder ${index}`, { lease })];
    sendTxn(
      { compares: [{ key, target: 'exists', exists: false }], success, failure: [op.get(key)] },
      (outcome, revision) => {
        if (outcome === 'succeeded') {
          fencingToken = revision;
          guarantees.onLockAcquired(lock, fencingToken);
          write(1);
        } else if (outcome === 'indeterminate' || attempt >= ACQUIRE_ATTEMPTS) finish();
        else afterTtls(0.2, 0.8, () => acquire(attempt + 1));
      },
    );
  }

  /** Writes with its fencing token for as long as the writes are accepted. */
  function write(round: number): void {
    writeFenced((outcome) => {
      if (outcome !== 'succeeded') isFinished = true;
      else if (round < rounds) afterTtls(0.1, 0.5, () => write(round + 1));
      else finish();
    });
  }

  function writeFenced(then?: (outcome: TxnOutcome) => void): void {
    const success = [op.put(fencedKeyOf(lock), String(fencingToken))];
    sendTxn(
      {
        compares: [{ key, target: 'create-revision', comparison: '=', number: fencingToken }],
        success,
        failure: [],
      },
      (outcome, revision) => {
        if (outcome === 'succeeded') guarantees.onFencedWrite(lock, fencingToken, revision);
        then?.(outcome);
      },
    );
  }

  function finish(): void {
    const ending = random.pick(['revoke', 'abandon', 'sleep']);
    isFinished = true;
    if (ending === 'sleep' && fencingToken > 0) afterTtls(0.9, 2.5, writeFenced);
    else if (ending !== 'abandon')
      mutateOnce(
        caller,
        (origin) => ({ type: 'lease-revoke', origin, lease }),
        () => undefined,
        LEASE_NOT_FOUND,
      );
  }

  /** Calls `run` after a random delay, given in multiples of the lease's TTL. */
  function afterTtls(minTtls: number, maxTtls: number, run: () => void): void {
    clock.after(ttlMs * random.between(minTtls, maxTtls), () => {
      if (!caller.isRetired) run();
    });
  }

  /** Sends a transaction. The revision passed to `then` is 0 if the outcome is indeterminate. */
  function sendTxn(parts: TxnParts, then: (outcome: TxnOutcome, revision: number) => void): void {
    mutateOnce(
      caller,
      (origin) => ({ type: 'txn', origin, ...parts }),
      (_, response) => {
        const { succeeded = null, revision = 0 } = resultOf(response, 'txn') ?? {};
        guarantees.onRevisionSeen(revision);
        if (succeeded === null) then('indeterminate', revision);
        else then(succeeded ? 'succeeded' : 'compare-failed', revision);
      },
      LEASE_NOT_FOUND,
    );
  }
}
