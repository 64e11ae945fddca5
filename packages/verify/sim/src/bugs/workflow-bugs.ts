/** Planted bugs in groups and workflows (WORKFLOWS.md). job-bugs.ts explains the form of the definitions. */
import { signalKey } from '@kvd/store-protocol';
import { JobClocks, JobDispatcher, JobEvents, WaitOperations, WaitResolver } from '@kvd/state';
import { type Bug, inClass } from './bug.js';
import { overrideProperty } from './patch.js';

const scenario = 'workflows';

export const WORKFLOW_BUGS: readonly Bug[] = [
  {
    name: 'two-jobs-of-a-group',
    title: 'a group has one slot more than the limit allows',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(JobDispatcher, 'admitBlockedJobs', (admit) => (draft, queue, wallMs) => {
      const { total, perGroup } = queue.concurrency;
      const restore = overrideProperty(queue, 'concurrency', () => ({ total, perGroup: perGroup + 1 }));
      admit(draft, queue, wallMs);
      restore();
    }),
  },
  {
    name: 'order-lost-on-retry',
    title: 'the next job of a group is admitted while the previous one waits for its retry',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(JobDispatcher, 'admitBlockedJobs', (admit, dispatcher) => (draft, queue, wallMs) => {
      admit(draft, queue, wallMs);
      const { pending, groups, extras } = queue;
      const retried = [...pending.delayed].filter(({ id }) => extras.get(id).hasError);
      const next = [...groups.blocked].find(({ group }) =>
        retried.some(({ id }) => groups.memberOf(id)?.group === group),
      );
      if (next !== undefined)
        dispatcher.addToWaiting(draft, queue, {
          ...next,
          state: 'suspended',
          untilMs: null,
          worker: '',
          claim: 0,
        });
    }),
  },
  {
    name: 'signal-lost',
    title: 'a wait that receives a signal also deletes the next signal of that name',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(WaitResolver, 'takeSignal', (take) => (draft, queue, wait) => {
      const ending = take(draft, queue, wait);
      const next = queue.waits.signalFor(wait);
      if (next !== undefined)
        draft.delete(`kvd/queue/${queue.name}/${signalKey(next.id, next.name, next.number)}`);
      return ending;
    }),
  },
  {
    name: 'signals-ordered-by-clock',
    title: "a signal gets the leader's time, even if an earlier one has a later time",
    scenario: 'failover-to-slower-clock',
    skipsBackgroundWork: true,
    ...inClass(JobClocks, 'read', () => (_id, wallMs) => wallMs),
  },
  {
    name: 'withdrawn-signal-lost',
    title: 'a wait that is withdrawn does not give back the signal that it has received',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(
      WaitOperations,
      'withdraw',
      (withdraw) => (operation) => withdraw({ ...operation, signal: null }),
    ),
  },
  {
    name: 'child-added-twice',
    title: 'a replayed call adds its child again if the first one has not ended',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(WaitOperations, 'refusalOfWait', (refusalOf) => (target, wait) => {
      const waits = target.queue?.waits;
      if (!waits?.getPending({ id: target.id, name: wait.name })?.child) return refusalOf(target, wait);
      const restore = overrideProperty(waits, 'has', () => () => false);
      const refusal = refusalOf(target, wait);
      restore();
      return refusal;
    }),
  },
  {
    name: 'wake-up-lost',
    title: 'a job is suspended although its wait has ended since it was dispatched',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(JobEvents, 'maySuspend', () => () => true),
  },
];
