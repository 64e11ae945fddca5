/**
 * Tests that the end-to-end check of workflows rejects faulty histories. In a simulation, the reference model usually
 * reports a planted bug first.
 */
import {
  NO_ORIGIN,
  op,
  signalKey,
  type TxnOperation,
  type TxnOperationResult,
  type WaitRecord,
} from '@kvd/store-protocol';
import t from 'tap';
import { WorkflowChecker } from '../src/checkers/workflows.js';
import { WORKFLOW_QUEUE as queue } from '../src/workload/keys.js';
import { moveJob } from '../src/workload/move-job.js';

/** Begins with the jobs `a` and `b` of one group. Every method is one revision. */
class History {
  readonly checker = new WorkflowChecker();
  private revision = 0;

  constructor() {
    for (const id of ['a', 'b'])
      this.apply(op.enqueue(queue, id, { id, group: 'g' }), { type: 'enqueued', id, added: true });
  }

  deliver(id: string, waits: Readonly<Record<string, WaitRecord>> = {}, dataName = id): this {
    this.checker.onDelivered({ queue, id, claim: ++this.revision, dataName, waits });
    return this;
  }

  move(id: string, to: 'done' | 'failed' | 'delayed'): this {
    return this.apply(moveJob(queue, id, to), { type: 'job-moved', moved: true });
  }

  deleteAll(): this {
    return this.apply(op.deleteRange({ prefix: 'kvd/' }), { type: 'deleted', deleted: 1 });
  }

  signal(data = 7): this {
    return this.apply(op.signal(queue, 'a', 's', data), { type: 'job-signaled', signaled: true });
  }

  withdraw(name: string): this {
    return this.apply(
      { type: 'withdraw-wait', wait: { queue, id: 'a', claim: 0, name }, signal: 's', reopens: false },
      { type: 'wait-withdrawn', withdrawn: true },
    );
  }

  call(): this {
    return this.apply(op.call({ queue, id: 'a', claim: 0, name: 'w' }, op.enqueue(queue, 1)), {
      type: 'wait-added',
      added: true,
    });
  }

  /** Runs the final checks. `keys` exist besides `job/a`. */
  end(keys: Readonly<Record<string, string>> = {}): void {
    const all: Readonly<Record<string, string>> = { 'job/a': '{}', ...keys };
    this.checker.checkGroups();
    const prefix = `kvd/queue/${queue}/`;
    this.checker.checkFinalKeys(
      (key) => all[key.slice(prefix.length)] ?? null,
      Object.keys(all).map((key) => prefix + key),
    );
  }

  private apply(operation: TxnOperation, result: TxnOperationResult): this {
    this.checker.onApplied(
      { type: 'txn', origin: NO_ORIGIN, compares: [], success: [operation], failure: [] },
      { type: 'txn', revision: ++this.revision, succeeded: true, results: [result] },
    );
    return this;
  }
}

const RECEIVED: WaitRecord = { outcome: 'signal', value: 7 };
const STORED = { [signalKey('a', 's', 1)]: '{"sentMs":1,"data":7}' };

t.test('the jobs of a group must run in order, one at a time', async (t) => {
  t.doesNotThrow(() =>
    new History().deliver('a').move('a', 'delayed').deliver('a').move('a', 'done').deliver('b').end(),
  );
  t.doesNotThrow(() => new History().deleteAll().deliver('b').end());
  t.throws(() => new History().deliver('b').end(), /before the earlier job a had ended/);
  t.throws(() => new History().deliver('a').move('a', 'delayed').deliver('b').end(), /job a was in progress/);
  t.throws(
    () => new History().deliver('a').move('a', 'failed').deliver('b').deliver('a').end(),
    /job b was in progress/,
  );
});

t.test('a signal must be received once, or still be stored', async (t) => {
  t.doesNotThrow(() => new History().signal().end(STORED));
  t.doesNotThrow(() =>
    new History().signal().deliver('a', { v: RECEIVED }).deliver('a', { v: RECEIVED }).end(),
  );
  t.throws(() => new History().signal().end(), /0 times/);
  t.throws(() => new History().signal().deliver('a', { v: RECEIVED }).end(STORED), /2 times/);
  t.throws(() => new History().signal().deliver('a', { v: RECEIVED, w: RECEIVED }), /both received/);
  t.throws(() => new History().deliver('a', { v: RECEIVED }), /never sent/);
});

t.test('a withdrawn wait must give its signal back', async (t) => {
  const withdrawn = () => new History().signal().deliver('a', { v: RECEIVED }).withdraw('v');
  t.doesNotThrow(() => withdrawn().end(STORED));
  t.doesNotThrow(() => withdrawn().deliver('a', { w: RECEIVED }).end());
  t.throws(() => withdrawn().end(), /0 times/);
});

t.test('signals must be received in the order in which they were sent', async (t) => {
  const sent = () => new History().signal(7).signal(8);
  const second = { ...RECEIVED, value: 8, sequence: 2 };
  t.doesNotThrow(() =>
    sent()
      .deliver('a', { v: { ...RECEIVED, sequence: 1 }, w: second })
      .end(),
  );
  t.throws(
    () =>
      sent()
        .deliver('a', { v: { ...RECEIVED, sequence: 3 }, w: second })
        .end(),
    /sent earlier/,
  );
  t.throws(() => sent().deliver('a', { w: second }).end(STORED), /sent earlier/);
});

t.test('a child must be added once', async (t) => {
  t.throws(() => new History().call().call(), /again/);
  t.throws(() => new History().deliver('c1', {}, 'child').deliver('c2', {}, 'child'), /added twice/);
});

t.test('a suspended job must have a pending wait', async (t) => {
  t.doesNotThrow(() => new History().call().end({ 'suspended/a': '{}', 'wait/a/w': '{"sinceMs":1}' }));
  t.throws(
    () => new History().call().end({ 'suspended/a': '{}', 'wait/a/w': '{"outcome":"done"}' }),
    /is suspended/,
  );
});
