/**
 * A workload client that holds a distributed lock. It has a lease and a key attached to that lease, and its writes
 * carry the key's create revision as a fencing token. At the end it revokes the lease, disappears, or sleeps until the
 * lease has expired and then writes once more, as a paused process would.
 */
import { op } from '@kvd/protocol';
import { work } from './queue-worker.js';
import { bytes, guardedBy, lockAt } from './keys.js';
import { mutateOnce, resultOf, type Task } from './requests.js';
import type { TxnParts } from './transactions.js';

const TRIES = 4;
const GONE = ['KVD_LEASE_NOT_FOUND'] as const;

export function hold(task: Task): void {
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
      caller.ledger.granted(lease, ttlMs, beganMs);
      const dice = stream('worker');
      if (dice.chance(0.5)) work(caller, lease, ttlMs * 0.3, dice);
      holdWith(task, lease, ttlMs);
    },
    ['KVD_LEASE_EXISTS', 'KVD_LEVEL_TOO_LOW'],
  );
}

function holdWith({ caller, index, random, key: lockIndex }: Task, lease: number, ttlMs: number): void {
  const { clock, ledger } = caller;
  const lock = lockAt(lockIndex);
  const key = bytes(lock);
  /** The create revision of its key, or 0 if it does not hold the lock. */
  let token = 0;
  let isOver = false;
  const rounds = random.integer(1, 5);
  // Some holders send their keep-alive at the last moment or a little later.
  const everyMs = ttlMs * random.pick([0.3, 0.5, 0.9, 1, 1.05]);
  keepAlive();
  acquire(1);

  function keepAlive(): void {
    clock.after(everyMs, () => {
      if (isOver || caller.isRetired) return;
      caller.mutate(
        { type: 'lease-keep-alive', lease },
        { retrySafe: true, forMs: ttlMs, accepts: GONE },
        (outcome, _, sentMs) => {
          if (outcome === 'ok') ledger.keptAlive(lease, sentMs);
          if (outcome === 'refused') isOver = true;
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
          ledger.tookLock(lock, token);
          write(1);
        } else if (succeeded === null || tries >= TRIES) end();
        else later(0.2, 0.8, () => acquire(tries + 1));
      },
    );
  }

  /** Writes with its fencing token for as long as the writes are accepted. */
  function write(round: number): void {
    guarded((accepted) => {
      if (!accepted) isOver = true;
      else if (round < rounds) later(0.1, 0.5, () => write(round + 1));
      else end();
    });
  }

  function guarded(then?: (accepted: boolean | null) => void): void {
    const success = [op.put(guardedBy(lock), String(token))];
    send(
      {
        compares: [{ key, target: 'create-revision', comparison: '=', number: token }],
        success,
        failure: [],
      },
      (succeeded, revision) => {
        if (succeeded) ledger.wroteGuarded(lock, token, revision);
        then?.(succeeded);
      },
    );
  }

  function end(): void {
    const how = random.pick(['revoke', 'abandon', 'sleep']);
    isOver = true;
    if (how === 'sleep' && token > 0) later(0.9, 2.5, guarded);
    else if (how !== 'abandon')
      mutateOnce(
        caller,
        (origin) => ({ type: 'lease-revoke', origin, lease }),
        () => undefined,
        GONE,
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
        ledger.saw(revision);
        then(succeeded, revision);
      },
      GONE,
    );
  }
}
