/**
 * A workload client that holds a distributed lock. It has a lease and a key attached to that lease, and its writes
 * carry the key's create revision as a fencing token. At the end it revokes the lease, disappears, or sleeps until the
 * lease has expired and then writes once more, as a paused process would.
 *
 * `caller` is the simulated client. Each result is reported to its `guarantees` checker. A transaction succeeds if its
 * compares hold. `mutateOnce()` sends a command so that it is applied at most once, with a session and sequence number
 * (`origin`). Its last argument, like `accepts`, lists the errors that are legitimate responses. One of them gives the
 * outcome `refused`. `stream(name)` creates a separate random number generator.
 */
import { op } from '@kvd/store-protocol';
import { runJobEvents } from './job-events.js';
import { runWorker } from './queue-worker.js';
import { bytes, fencedKeyOf, lockAt } from './keys.js';
import { mutateOnce, resultOf, type WorkloadTask } from './requests.js';
import type { TxnParts } from './transactions.js';

/** `indeterminate`: the transaction was rejected with an error, or no response arrived. */
type TxnOutcome = 'succeeded' | 'compare-failed' | 'indeterminate';

const ACQUIRE_ATTEMPTS = 4;
/** KVD_LEVEL_TOO_LOW: the cluster version is too low for the request. */
const GRANT_ERRORS = ['KVD_LEASE_EXISTS', 'KVD_LEVEL_TOO_LOW'] as const;
const LEASE_NOT_FOUND = ['KVD_LEASE_NOT_FOUND'] as const;

export function holdLock(task: WorkloadTask): void {
  const { caller, stream, ttlMs = 0 } = task;
  // Holding a lock takes a long time, so let the client start its next operation now.
  task.done();
  const beganMs = caller.clock.nowMs;
  // Some clients choose their lease id, so that ids collide. Short and long ids sort differently.
  const leaseIdRandom = stream('lease-id');
  const idField = leaseIdRandom.chance(0.4) ? { id: leaseIdRandom.pick([7n, 2n ** 62n + 1n]) } : {};
  mutateOnce(
    caller,
    (origin) => ({ type: 'lease-grant', origin, ttlMs, ...idField }),
    (_, response) => {
      const lease = resultOf(response, 'lease')?.lease;
      if (lease === undefined) return;
      caller.guarantees.onLeaseGranted(lease, ttlMs, beganMs);
      // Half of the holders also run a queue worker on the same lease.
      const workerRandom = stream('worker');
      if (workerRandom.chance(0.5)) runWorker(caller, lease, ttlMs * 0.3, workerRandom);
      if (caller.plan.usesJobEvents) runJobEvents(caller, lease, ttlMs * 0.3, stream('job events'));
      acquireAndHold(task, lease, ttlMs);
    },
    GRANT_ERRORS,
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
  let hasStoppedKeepAlives = false;
  const writeCount = random.integer(1, 5);
  // Some holders send their keep-alive at the last moment or a little later.
  const keepAliveIntervalMs = ttlMs * random.pick([0.3, 0.5, 0.9, 1, 1.05]);
  keepAlive();
  acquire(1);

  function keepAlive(): void {
    clock.after(keepAliveIntervalMs, () => {
      if (hasStoppedKeepAlives || caller.isRetired) return;
      caller.mutate(
        { type: 'lease-keep-alive', lease },
        { retrySafe: true, forMs: ttlMs, accepts: LEASE_NOT_FOUND },
        (outcome, _, sentMs) => {
          if (outcome === 'ok') guarantees.onLeaseKeptAlive(lease, sentMs);
          if (outcome === 'refused') hasStoppedKeepAlives = true;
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
        else afterRandomTtls({ min: 0.2, max: 0.8 }, () => acquire(attempt + 1));
      },
    );
  }

  /** Writes with its fencing token for as long as the writes are accepted. */
  function write(writeNumber: number): void {
    writeFenced((outcome) => {
      if (outcome !== 'succeeded') hasStoppedKeepAlives = true;
      else if (writeNumber < writeCount)
        afterRandomTtls({ min: 0.1, max: 0.5 }, () => write(writeNumber + 1));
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

  /** Stops renewing the lease. Then revokes it, lets it expire, or writes once more when it has probably expired. */
  function finish(): void {
    const ending = random.pick(['revoke', 'abandon', 'sleep']);
    hasStoppedKeepAlives = true;
    if (ending === 'sleep' && fencingToken > 0) afterRandomTtls({ min: 0.9, max: 2.5 }, writeFenced);
    else if (ending !== 'abandon')
      mutateOnce(
        caller,
        (origin) => ({ type: 'lease-revoke', origin, lease }),
        () => undefined,
        LEASE_NOT_FOUND,
      );
  }

  /** Calls `run` after a random delay, given in multiples of the lease's TTL. */
  function afterRandomTtls({ min, max }: { min: number; max: number }, run: () => void): void {
    clock.after(ttlMs * random.between(min, max), () => {
      if (!caller.isRetired) run();
    });
  }

  /** Sends a transaction. The revision passed to `then` is 0 if the outcome is indeterminate. */
  function sendTxn(parts: TxnParts, then: (outcome: TxnOutcome, revision: number) => void): void {
    mutateOnce(
      caller,
      (origin) => ({ type: 'txn', origin, ...parts }),
      (_, response) => {
        const result = resultOf(response, 'txn');
        const revision = result?.revision ?? 0;
        guarantees.onRevisionSeen(revision);
        if (result === null) then('indeterminate', revision);
        else then(result.succeeded ? 'succeeded' : 'compare-failed', revision);
      },
      LEASE_NOT_FOUND,
    );
  }
}
