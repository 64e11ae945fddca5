import type { Value } from '@kvd/paxos';
import type { Response } from '@kvd/store-protocol';
import { test } from 'tap';
import type { PendingRequest } from '@kvd/log-core';
import { Batcher } from '../../../log/core/src/requests/batcher.js';
import { ClusterClock } from '../../../log/core/src/time/cluster-clock.js';
import { FairScheduler } from '../src/flow-control/fair-scheduler.js';
import { FairWriteQueue } from '../src/flow-control/fair-write-queue.js';
import { KvRequest } from '../src/requests/kv-request.js';

const LIMITS = { batchBytes: 1_000, batchCommands: 100, queueBytesMax: 10_000 };
const NOOP: Value = { type: 'noop' };

/** Adds commands to a batcher and proposes batches, as a leader does. */
class Leader {
  readonly answers: Response[] = [];
  readonly givenBack: PendingRequest[] = [];
  readonly batcher = new Batcher(
    LIMITS,
    new ClusterClock(20, 400),
    new FairWriteQueue(new FairScheduler(20)),
  );
  nextSlot = 1;
  ballot = { counter: 1, replicaId: 1 };

  take(count: number): void {
    for (let i = 0; i < count; i += 1) {
      const request = { type: 'mutate', timeoutMs: 1_000, command: new Uint8Array([i]) } as const;
      const sink = { reply: (_id: number, response: Response) => void this.answers.push(response) };
      this.batcher.add(new KvRequest(sink, i, request, false, { count: 0 }), request.command);
    }
  }

  /** Proposes a batch; returns the slot and the value. */
  propose(): { readonly slot: number; readonly value: Value } {
    const batch = this.batcher.takeBatch(this.ballot, 0, 0);
    if (batch === null) throw new Error('nothing waits');
    const slot = this.nextSlot++;
    this.givenBack.push(...this.batcher.onProposed(slot, this.ballot, batch));
    return { slot, value: batch.value };
  }

  applied(
    { slot, value }: { readonly slot: number; readonly value: Value },
    count: number,
  ): readonly PendingRequest[] {
    return this.batcher.onApplied({ slot, value }, Array(count).fill({ type: 'done' }));
  }
}

test('a single command does not wait', (t) => {
  const leader = new Leader();
  leader.take(1);
  t.ok(leader.batcher.isWorthASlot);
  t.end();
});

test('while a slot is in flight, new commands wait until there are as many as it holds', (t) => {
  const leader = new Leader();
  leader.take(3);
  leader.propose();
  leader.take(2);
  t.notOk(leader.batcher.isWorthASlot);
  leader.take(1);
  t.ok(leader.batcher.isWorthASlot);
  t.end();
});

test('waiting commands are proposed when the in-flight slot is applied', (t) => {
  const leader = new Leader();
  leader.take(3);
  const proposed = leader.propose();
  leader.take(1);
  t.strictSame(leader.applied(proposed, 3), []);
  t.equal(leader.answers.length, 3);
  t.ok(leader.batcher.isWorthASlot);
  t.end();
});

test('a slot in which another value was chosen returns its requests and delays nothing', (t) => {
  const leader = new Leader();
  leader.take(3);
  const { slot } = leader.propose();
  leader.take(1);
  t.equal(leader.applied({ slot, value: NOOP }, 0).length, 3);
  t.ok(leader.batcher.isWorthASlot);
  t.end();
});

test('slots that were skipped by a snapshot delay nothing', (t) => {
  const leader = new Leader();
  leader.take(3);
  const { slot } = leader.propose();
  leader.take(1);
  t.equal(leader.batcher.takeSkipped(slot).length, 3);
  t.ok(leader.batcher.isWorthASlot);
  t.end();
});

/** A slot whose proposal was lost may stay empty until some leader proposes in it. */
test('batches from a previous leadership do not delay the next one', (t) => {
  const leader = new Leader();
  leader.take(3);
  const lost = leader.propose();
  t.strictSame(leader.batcher.takeRetryable(), []);
  leader.take(1);
  t.ok(leader.batcher.isWorthASlot);
  leader.propose();
  leader.applied({ ...lost, value: NOOP }, 0);
  leader.take(1);
  t.ok(leader.batcher.isWorthASlot, 'one waits, one is under way');
  leader.take(1);
  leader.propose();
  leader.take(1);
  t.notOk(leader.batcher.isWorthASlot, 'one waits, three are under way');
  t.end();
});

test('a superseded batch has no effect, whichever leader got it chosen, and its requests are returned', (t) => {
  const leader = new Leader();
  leader.take(3);
  const proposed = leader.propose();
  t.equal(leader.applied(proposed, 0).length, 3);
  t.strictSame(leader.answers, []);
  t.end();
});

test('a batch from an earlier leadership of the same replica is not mistaken for a later one', (t) => {
  const leader = new Leader();
  leader.take(2);
  const earlier = leader.propose();
  leader.batcher.takeRetryable();
  leader.ballot = { counter: 2, replicaId: 1 };
  leader.nextSlot = earlier.slot;
  leader.take(1);
  leader.propose();
  t.equal(leader.givenBack.length, 2, 'the first will not be chosen there: its requests need not wait');
  t.equal(leader.applied(earlier, 2).length, 1, 'if it is chosen, it is not taken for the later one');
  t.strictSame(leader.answers, []);
  t.end();
});
