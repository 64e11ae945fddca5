/** Workers that claim jobs themselves requeue a job by deleting it and adding it again (JOBS.md). */
import { op, type TxnOperation, versionOf } from '@kvd/store-protocol';
import { test } from 'tap';
import { bytes, text } from '../helpers.js';
import { startQueues } from './workflow-fixture.js';
import { moveJob } from './move-job.js';

const NOTES = '{"steps":{"charge":1}}';
const keyOf = (kind: string) => `kvd/queue/q/${kind}/a`;
const enqueue = op.enqueue('q', null, { id: 'a' });
const removeJob = [op.delete(keyOf('running')), op.delete(keyOf('job'))];

/** Commits the operations while the job runs its second attempt. Returns the attempt and the notes that follow. */
async function jobAfter(version: number, ...operations: readonly TxnOperation[]) {
  const { commit, job } = await startQueues(1, version);
  await commit(enqueue);
  await commit(op.put(keyOf('tries'), '1'), op.put(keyOf('notes'), NOTES));
  await commit(...operations);
  return [job('a')?.attempt, text(job('a')?.notes ?? bytes(''))];
}

for (const version of [versionOf('jobs'), versionOf('strict-queues')])
  test(`a requeued job keeps its attempts and steps at cluster version ${version}`, async (t) => {
    t.same(await jobAfter(version, ...removeJob, op.add(keyOf('tries'), 1), enqueue), [3, NOTES], 'failed');
    t.same(await jobAfter(version, ...removeJob, enqueue), [2, NOTES], 'released');
  });

test('any other job that reuses the id starts without attempts or steps', async (t) => {
  const predecessorEnds = {
    'finished by a worker of 0.3.0': [...removeJob, op.delete(keyOf('tries'))],
    finished: [moveJob('q', 'a', 'done')],
    canceled: [op.cancel('q', 'a')],
    deleted: [op.delete(keyOf('job'))],
    'failed and deleted': [moveJob('q', 'a', 'failed'), op.delete(keyOf('job'))],
  };
  for (const [how, operations] of Object.entries(predecessorEnds))
    t.same(await jobAfter(versionOf('strict-queues'), ...operations, enqueue), [1, ''], how);
});
