/**
 * Planted bugs in job queues: the job dispatch that the state machine performs after a change, and time-driven
 * transitions.
 */
import { JobDispatcher } from '@kvd/state';
import { type Bug, inClass } from './bug.js';
import { overrideProperty } from './patch.js';

const scenario = 'data-model';

export const JOB_BUGS: readonly Bug[] = [
  {
    name: 'job-given-twice',
    title: 'the job of a busy worker is also dispatched to an idle worker',
    scenario,
    seed: 5,
    ...inClass(JobDispatcher, 'takeBack', (takeBack, dealer) => (draft, queue, ...rest) => {
      takeBack(draft, queue, ...rest);
      const [id] = [...queue.workers.values()].flatMap(({ jobs }) => [...jobs.keys()]);
      if (id === undefined || queue.workers.leastLoaded === undefined) return;
      const { order = '' } = queue.locationOf(id) ?? {};
      draft.delete(`kvd/queue/${queue.name}/running/${id}`);
      dealer.wait(draft, queue, id, order);
    }),
  },
  {
    name: 'job-forgotten',
    title: 'the jobs of a dead worker are never requeued',
    scenario,
    seed: 9,
    ...inClass(JobDispatcher, 'takeBack', () => () => undefined),
  },
  {
    name: 'priority-turned-round',
    title: 'the last waiting job is dispatched first',
    scenario,
    seed: 5,
    ...inClass(JobDispatcher, 'deal', (deal) => (draft, queue, ...rest) => {
      const { waiting } = queue.lists;
      const restore = overrideProperty(waiting, 'first', () => [...waiting.from('')].at(-1));
      deal(draft, queue, ...rest);
      restore();
    }),
  },
  {
    name: 'limit-exceeded',
    title: 'the rate limit of a queue is reset with every revision',
    scenario,
    seed: 5,
    ...inClass(JobDispatcher, 'deal', (deal) => (draft, queue, ...rest) => {
      queue.begun = [];
      deal(draft, queue, ...rest);
    }),
  },
  {
    name: 'schedule-missed',
    title: 'a schedule advances without adding its job',
    scenario,
    seed: 3,
    ...inClass(JobDispatcher, 'settle', (settle) => (changes, ...rest) => {
      const isRun = changes[0]?.key.includes('/schedule/') === true;
      return settle(isRun ? changes.slice(0, 1) : changes, ...rest);
    }),
  },
  {
    name: 'unstarted-attempt-counted',
    title: 'a job that its worker never started loses an attempt when the worker dies',
    scenario,
    seed: 5,
    ...inClass(JobDispatcher, 'requeue', (requeue) => (draft, queue, id) => requeue(draft, queue, id, true)),
  },
  {
    name: 'neighbour-blamed',
    title: 'every job of a dead worker is treated as if it had run alone',
    scenario,
    seed: 5,
    ...inClass(
      JobDispatcher,
      'recordCrash',
      (record) => (draft, queue, id) => record(draft, queue, id, false),
    ),
  },
  {
    name: 'job-inherits-keys',
    title: 'a job that replaces another one in the same transaction inherits its attempts and steps',
    scenario,
    seed: 31,
    ...inClass(
      JobDispatcher,
      'settle',
      (settle) => (changes, moment, settlement) =>
        settle(changes, moment, { ...settlement, replaced: undefined }),
    ),
  },
];
