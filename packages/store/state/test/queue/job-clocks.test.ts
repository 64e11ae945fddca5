/** A job's events keep the order of the log when the leader's clock goes backward (WORKFLOWS.md, J11). */
import { op, versionOf } from '@kvd/store-protocol';
import { test } from 'tap';
import { startQueues, waitOf } from './workflow-fixture.js';

const HOUR_MS = 3_600_000;
const waitFor = (signal: string, timeoutMs?: number) => op.wait(waitOf('p', signal), { signal, timeoutMs });

/** The job `p` was sent the signal `stop` by a leader whose clock was an hour ahead. */
async function afterStep(version = versionOf('log-ordered-signals')) {
  const queues = await startQueues(10, version);
  await queues.commit(op.enqueue('q', null, { id: 'p' }), op.signal('q', 'p', 'stop'));
  await queues.cluster.reload();
  queues.cluster.wallMs -= HOUR_MS;
  return queues;
}

test('signals are received in the order of the log, from cluster version 9 on', async (t) => {
  for (const capability of ['event-history', 'log-ordered-signals'] as const) {
    const { commit, wait } = await afterStep(versionOf(capability));
    await commit(op.signal('q', 'p', 'go'));
    await commit(waitFor('go'), waitFor('stop'));
    const isInOrder = Number(wait('p', 'stop')?.sequence) < Number(wait('p', 'go')?.sequence);
    t.equal(isInOrder, capability === 'log-ordered-signals', capability);
  }
});

test('a signal meets a deadline that its time seems to have missed', async (t) => {
  const { commit, wait, advance } = await afterStep();
  await commit(waitFor('stop', 1_000), waitFor('go', 1_000));
  await advance(999);
  await commit(op.signal('q', 'p', 'go'));
  t.same([wait('p', 'stop')?.outcome, wait('p', 'go')?.outcome], ['signal', 'signal']);
});

test('a new timeout does not wait for the clock to catch up', async (t) => {
  const { commit, wait, advance } = await afterStep();
  await commit(waitFor('go', 1_000));
  await advance(1_000);
  t.equal(wait('p', 'go')?.outcome, 'timeout');
});

test('a stored time that no clock could show loses no signal', async (t) => {
  const { commit, wait } = await afterStep();
  await commit(op.put('kvd/queue/q/wait/p/odd', `{"endMs":${2 ** 52}}`));
  await commit(op.signal('q', 'p', 'go'), waitFor('go'));
  t.equal(wait('p', 'go')?.outcome, 'signal');
});
