/** The cases for the limits of job queues and journals. */
import { KvdError, op } from '@kvd/client';
import { attemptEnd, type Command, isExemptFromQuota, recordStepOperation } from '@kvd/store-protocol';
import { encodeError } from '../../../packages/sdk/client/src/jobs/replay/error-codec.js';
import { waitOf } from '../../../packages/store/state/test/queue/workflow-fixture.js';
import {
  BAD_REQUEST,
  bound,
  type CasesOfRows,
  check,
  large,
  MIB,
  testedBy,
  textBound,
  times,
  TOO_LARGE,
} from './cases.js';
import { startState } from './subjects.js';
import { applyAlone, INVALID, kv, nestedValue, origin, replica, STATE, stateCapacity } from './fixture.js';

const ATTEMPT = { queue: 'q', id: 'p', required: true, claim: 0, byWorker: false };
const queue = kv.queue('idle');

const inTxn = (
  ...success: ReturnType<typeof op.enqueue | typeof op.wait | typeof op.signal | typeof recordStepOperation>[]
): Command => ({ type: 'txn', origin, compares: [], success, failure: [] });

export const JOB_CASES: CasesOfRows = {
  'journals and queues in a cluster': () =>
    testedBy(`${STATE}/journal/journals.ci.test.ts`, 'a token that creates too many journals'),
  'journals without a retention policy': () =>
    testedBy(`${STATE}/journal/journals.ci.test.ts`, 'a token that creates too many journals'),
  'name of a journal or queue': (max) => [
    textBound(max, INVALID, (name) => kv.journal(name).append('')),
    textBound(max, INVALID, (name) => kv.queue(name).add(null)),
  ],
  'journal entry': (max) => textBound(max, TOO_LARGE, (entry) => kv.journal('j').append(entry)),
  'entries in one `appendAll()`': (max) =>
    bound(max, TOO_LARGE, (count) => kv.journal('j').appendAll(times(count, () => ''))),
  'job data': (size, reserved) =>
    bound(size - reserved, TOO_LARGE, (length) => queue.add('x'.repeat(length - 2))),
  'result or progress of a job': (max) => [
    textBound(max, TOO_LARGE, (result) => replica.inJob((job) => job.finishWith(result)), 1024),
    textBound(max, TOO_LARGE, (progress) => replica.inJob((job) => job.setProgress(progress)), 1024),
  ],
  'result or error of a job whose token has reached its quota': (max) =>
    bound(max, /counts/, (length) => {
      if (!isExemptFromQuota([attemptEnd.complete(ATTEMPT, 'x'.repeat(length))]))
        throw new Error('it counts toward the quota');
    }),
  'stored error of an attempt': (max) =>
    check(async (t) => {
      const jobs = replica.newQueue();
      const worker = jobs.work(({ data }) => Promise.reject(new Error('x'.repeat(data as number))), {
        onFailed: () => undefined,
      });
      t.teardown(() => worker.close());
      for (const length of [max, 32 * MIB]) {
        await jobs.add(length, { id: `${length}`, attempts: 1 });
        await t.rejects(jobs.result(`${length}`));
        t.equal((await jobs.get(`${length}`))?.error?.length, max);
      }
    }),
  'stored error of a step, with its causes and fields': (max) =>
    check(async (t) => {
      const storedLength = (fields: number): number => {
        const error = Object.assign(
          new KvdError('KVD_TIMEOUT', ''),
          { stack: '' },
          ...times(fields, (i) => ({ [`f${i}`]: 'x'.repeat(1_000) })),
        );
        return JSON.stringify(encodeError(error)).length;
      };
      t.ok(storedLength(max / 1024 - 2) > max - 3_000, 'what fits is kept');
      t.ok(storedLength(20_000) < 1.1 * max);
    }),
  'job id': (max) => textBound(max, INVALID, (id) => queue.add(null, { id })),
  'attempts of a job': (max) => bound(max, BAD_REQUEST, (attempts) => queue.add(null, { attempts })),
  'priority of a job': (max) =>
    [1, -1].map((sign) => bound(max, BAD_REQUEST, (size) => queue.add(null, { priority: sign * size }))),
  'delay, sleep, backoff, attempt timeout or retention of a job': (max) => [
    ...['delayMs', 'backoffMs', 'attemptTimeoutMs', 'keepMs'].map((option) =>
      bound(max, BAD_REQUEST, (ms) => queue.add(null, { [option]: ms })),
    ),
    bound(max, BAD_REQUEST, (timeoutMs) => applyAlone(inTxn(op.wait(waitOf('p', 'w'), { timeoutMs })))),
  ],
  'nesting in the data, result, progress or steps of a job': (max) => [
    bound(max, INVALID, (levels) => queue.add(nestedValue(levels)), { far: 1e6 }),
    bound(max, INVALID, (levels) => replica.inJob((job) => job.setProgress(nestedValue(levels))), {
      far: 1e6,
    }),
    bound(max, INVALID, (levels) => replica.inJob((job) => job.finishWith(nestedValue(levels))), {
      far: 1e6,
    }),
  ],
  'steps of a job': (count, size) => {
    const step = (name: string, result: string): Command =>
      inTxn(recordStepOperation(ATTEMPT, { name, result }));
    return [
      stateCapacity(count, TOO_LARGE, (i) => step(`s${i}`, '1')),
      textBound(size, TOO_LARGE, (text) => applyAlone(step('s', `"${text}"`)), 1024),
    ];
  },
  'sleeps, waits for signals and child jobs of a job': (max) =>
    stateCapacity(max, TOO_LARGE, (i) => inTxn(op.wait(waitOf('p', `w${i}`), { timeoutMs: 1_000 }))),
  'signals that a job has not received': (count, size) => [
    stateCapacity(count, TOO_LARGE, () => inTxn(op.signal('q', 'p', 'go'))),
    textBound(size, TOO_LARGE, (data) => applyAlone(inTxn(op.signal('q', 'p', 'go', data))), 4096),
  ],
  'name of a group': (max) => textBound(max, INVALID, (group) => queue.add(null, { group })),
  'name of a signal': (max) =>
    textBound(max, INVALID, (name) => applyAlone(inTxn(op.signal('q', 'p', name)))),
  'name of a wait': (max) =>
    textBound(max, INVALID, (name) => applyAlone(inTxn(op.wait(waitOf('p', name), { timeoutMs: 1 })))),
  'steps, waits and signals of all the jobs that one command deletes': () =>
    testedBy(`${STATE}/queue/queues.test.ts`, 'one command deletes a bounded number of steps'),
  'descendants that are erased together with a job': (max) =>
    large(
      bound(
        max,
        TOO_LARGE,
        async (count) => {
          const { apply, commit } = await startState();
          // A job has too few waits for that many children, so the first child has the other half.
          const call = (i: number) =>
            op.call(
              i < count / 2 ? waitOf('p', `w${i}`) : waitOf('c0', `w${i}`, 'children'),
              op.enqueue('children', null, { id: `c${i}` }),
            );
          for (let first = 0; first < count; first += 500)
            await commit(...times(Math.min(500, count - first), (i) => call(first + i)));
          await apply({ type: 'erase', origin, target: { type: 'job', queue: 'q', id: 'p' } });
        },
        { far: 2 * max },
      ),
    ),
  'concurrency of a worker': (max) =>
    bound(max, BAD_REQUEST, (concurrency) =>
      replica
        .newQueue()
        .work(() => undefined, { concurrency })
        .close(),
    ),
  'cron expression': (length, items, itemLength) => {
    const schedule = (cron: string) => queue.schedule('s', { cron });
    return [
      bound(length, BAD_REQUEST, (size) => schedule('0 0 1 1'.padEnd(size - 1).concat('*')), {
        far: 32 * MIB,
      }),
      bound(
        items,
        BAD_REQUEST,
        (count) => schedule(`${times(count, (i) => `${i % 30}-${30 + Math.floor(i / 30)}`).join()} 0 1 1 *`),
        { far: 900 },
      ),
      bound(itemLength, BAD_REQUEST, (size) => schedule(`${'1'.padStart(size, '0')} 0 1 1 *`)),
    ];
  },
  'cron expression and options of a schedule, as JSON': () =>
    testedBy(`${STATE}/queue/queues.test.ts`, 'a schedule that would be too large for the queue is refused'),
  'record of a schedule or a worker': (max) =>
    bound(max, /ignored/, async (size) => {
      const { cluster, commit } = await startState();
      await commit(op.put('kvd/queue/q/schedule/s', '{"everyMs":1000'.padEnd(size - 1).concat('}')));
      if (cluster.state.dueQueueWork(cluster).schedules.length === 0) throw new Error('it is ignored');
    }),
};
