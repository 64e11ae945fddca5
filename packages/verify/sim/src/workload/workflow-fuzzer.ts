/**
 * The writes of the fuzzer (fuzzer.ts) for groups and workflows: malformed values under their kinds of key, well-formed
 * records that contradict each other, and ordinary operations that make the state machine read them.
 */
import { attemptEnd, op, type TxnOperation } from '@kvd/store-protocol';
import type { Random } from '../run/random.js';
import { drawValue, fuzz, JOB_STATES, LARGE } from './fuzzer.js';
import { bytes, WORKFLOW_FUZZ_QUEUE as QUEUE } from './keys.js';
import type { WorkloadTask } from './requests.js';
import { moveJob } from './move-job.js';

const PREFIX = `kvd/queue/${QUEUE}/`;
const IDS = ['p', 'q', 'r'];
/** Field names of the records in WORKFLOWS.md. */
const FIELDS = [
  'total',
  'perGroup',
  'group',
  'place',
  'order',
  'dueMs',
  'sinceMs',
  'untilMs',
  'signal',
  'child',
  'queue',
  'id',
  'name',
  'endMs',
  'sentMs',
  'worker',
  'claim',
  'withdrawn',
];
const FIRST_SIGNAL = '0000000000000001';

export function performWorkflowFuzzer(task: WorkloadTask): void {
  const states = [...JOB_STATES, 'suspended'] as const;
  fuzz(task, {
    queue: QUEUE,
    drawOperation: drawWorkflowFuzzOperation,
    writesMin: 25,
    writesMax: 45,
    states,
  });
}

/** The keys that are put directly have the lease, so that they disappear again. */
export function drawWorkflowFuzzOperation(random: Random, lease: number): TxnOperation {
  const id = random.pick(IDS);
  const otherId = random.pick(IDS);
  const name = random.pick(['v', 'w']);
  const value = random.chance(0.1) ? LARGE : drawValue(random, FIELDS);
  const put = (key: string, content: string): TxnOperation =>
    op.put(bytes(PREFIX + key), bytes(content), { lease });
  const target = { queue: QUEUE, id, claim: 0, name };
  const group = random.pick(['g', undefined]);
  const waitKey = `wait/${id}/${name}`;
  const signalKey = `signal/${id}/s/${FIRST_SIGNAL}`;
  const attempt = { queue: QUEUE, id, claim: 0, required: false, byWorker: true };
  const worker = lease.toString(16);
  const odd = random.pick(['0', '7', '-1', '1e300', '9007199254740991', '"7"', 'null', '{}']);
  const child = JSON.stringify({ queue: QUEUE, id: otherId });
  const ordinary: readonly TxnOperation[] = [
    put(`worker/${worker}`, '{"room":2}'),
    op.enqueue(QUEUE, null, { id, group, keepMs: 0 }),
    op.enqueue(QUEUE, null, { id, group }),
    { ...op.signal(QUEUE, id, 's'), data: bytes(value) },
    op.wait(target, { signal: 's', timeoutMs: 200 }),
    op.call(target, op.enqueue(QUEUE, null, { id: otherId, group, keepMs: 0 })),
    { ...moveJob(QUEUE, id, random.pick(['done', 'failed'])), value: bytes(value) },
    moveJob(QUEUE, id, random.pick(['suspended', 'suspended', 'waiting'])),
    op.cancel(QUEUE, id),
    op.requestCancel(QUEUE, id, { required: false }),
    attemptEnd.suspend(attempt, {
      seenSequence: random.pick([0, 2 ** 50]),
      recheckMs: random.pick([0, 100]),
    }),
    { type: 'resume-job', queue: QUEUE, id, required: false, claim: random.pick([0, 7]) },
    { type: 'withdraw-wait', wait: target, signal: 's', reopens: random.chance(0.4) },
    { type: 'withdraw-wait', wait: target, signal: random.pick(['s', null]), reopens: random.chance(0.4) },
  ];
  const malformed: readonly TxnOperation[] = [
    put(
      random.pick(['concurrency', `group/${id}`, `suspended/${id}`, `parent/${id}`, `resume/${id}`]),
      value,
    ),
    put(random.pick([waitKey, signalKey]), value),
    put(waitKey, `{"sinceMs":1,"${random.pick(['untilMs', 'signal', 'child'])}":${value}}`),
    put(signalKey, `{"sentMs":1,"data":${value}}`),
    put(waitKey, `{"withdrawn":${random.pick([value, `{"sinceMs":1,"untilMs":${odd}}`])}}`),
    put(
      waitKey,
      `{"endMs":1,"outcome":"signal","${random.pick(['sequence', 'sentMs', 'number'])}":${odd},"value":${value}}`,
    ),
    put(waitKey, `{"endMs":1,"outcome":"failed","reopened":true,"child":${random.pick([child, odd])}}`),
    put(
      `${random.pick(['suspended', 'resume'])}/${id}`,
      `{"worker":"${worker}","claim":${odd},"untilMs":${odd}}`,
    ),
    // Malformed keys with valid values.
    put(random.pick(['wait/p', 'wait/%/w', 'wait/p/\xff', 'wait//w']), '{"sinceMs":1,"untilMs":2}'),
    put(random.pick(['signal/p/s', 'signal/p/s/1', `signal/p/\0/${FIRST_SIGNAL}`]), '{"sentMs":1,"data":1}'),
    put(
      random.pick(['group/', 'group/\xff', 'resume/', 'resume/\xff', 'concurrency/']),
      '{"group":"g","place":1,"total":1}',
    ),
    // Halves of links, and a member of a group that may not exist.
    put(waitKey, JSON.stringify({ sinceMs: 1, child: { queue: QUEUE, id: otherId } })),
    put(`parent/${id}`, JSON.stringify({ queue: QUEUE, id: otherId, name })),
    put(`group/${id}`, JSON.stringify({ group: 'g', place: random.integer(0, 30) })),
    put(`group/${id}`, JSON.stringify({ group: 'g', place: 1, ready: random.pick([0, 5, 1e16, '5']) })),
  ];
  return random.pick(random.chance(0.6) ? ordinary : malformed);
}
