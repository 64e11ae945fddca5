/** From cluster version 14 on, a deletion drops no compensation that is due, unless it has `force` (WORKFLOWS.md, J22). */
import {
  attemptEnd,
  COMPENSATION_RECORD,
  NO_ORIGIN,
  op,
  recordStepOperation,
  type TxnOperation,
  versionOf,
} from '@kvd/store-protocol';
import { test } from 'tap';
import { startQueues, waitOf } from './workflow-fixture.js';

const VERSION = versionOf('due-compensations');
const attempt = { queue: 'q', id: 'p', claim: 0, required: true, byWorker: true };
const request = op.requestCancel('q', 'p');
const step = recordStepOperation(attempt, { name: 'charge', result: '1' });
const failure = attemptEnd.fail(attempt, 'down', true);
const record = op.put(`kvd/queue/q/wait/p/${COMPENSATION_RECORD}`, '{"withdrawn":{"sinceMs":0}}');
const child = op.call(waitOf('p', 'pay'), op.enqueue('children', null, { id: 'c' }));

const CASES: readonly [situation: string, operations: readonly TxnOperation[], isDue: boolean][] = [
  ['nobody has asked to cancel', [step], false],
  ['is asked to cancel in its first step', [request], true],
  ['has not compensated for its request', [step, request, failure], true],
  ['has ended with a clean cancellation', [step, request, { ...failure, isCanceled: true }], false],
  ['has failed after its request, without a history', [request, failure], false],
  ['has a failed compensation', [record, failure], true],
  ['waits for a child that was asked to cancel', [child, op.requestCancel('children', 'c')], true],
];

async function after(operations: readonly TxnOperation[], version: number) {
  const queues = await startQueues(10, version);
  for (const operation of [op.enqueue('q', null, { id: 'p' }), ...operations]) await queues.commit(operation);
  return queues;
}

for (const [situation, operations, isDue] of CASES)
  test(`a job that ${situation} is ${isDue ? 'kept' : 'deleted'}`, async (t) => {
    const { cluster, commit, job } = await after(operations, VERSION);
    const erasure = {
      type: 'erase',
      origin: NO_ORIGIN,
      target: { type: 'job', queue: 'q', id: 'p' },
    } as const;
    const [result] = await commit(op.cancel('q', 'p'));
    t.match(result, isDue ? { code: 'KVD_BAD_REQUEST' } : { canceled: true });
    t.match(await cluster.as('root', erasure), { type: isDue ? 'error' : 'erased' });
    t.equal(job('p') !== undefined, isDue);
    t.match(await cluster.as('root', { ...erasure, force: true }), { type: 'erased' });
    t.equal(job('p'), undefined);

    const earlier = await after(operations, VERSION - 1);
    t.match(await earlier.commit(op.cancel('q', 'p')), [{ canceled: true }], 'as release 0.11.0 applies it');
  });
