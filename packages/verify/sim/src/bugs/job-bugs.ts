/**
 * Planted bugs in job queues. Queues are stored as keys below `kvd/queue/`. After each write, `JobDispatcher` in the
 * state machine assigns waiting jobs to workers, and adds the resulting key changes (the `draft`) to the same revision.
 *
 * Each bug is a deliberate defect that the simulator must detect. `title` describes the defect, and `scenario` selects
 * the runs that expose it (bug.ts). `inClass()` replaces a method: its last argument has the form `(original, instance)
 * => replacement`.
 */
import { JobDispatcher, LostAttempts } from '@kvd/state';
import { type Bug, inClass } from './bug.js';
import { overrideProperty } from './patch.js';

const scenario = 'data-model';

export const JOB_BUGS: readonly Bug[] = [
  {
    name: 'job-given-twice',
    title: 'the job of a busy worker is also dispatched to an idle worker',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(JobDispatcher, 'dispatchWaitingJobs', (dispatch, dispatcher) => (draft, queue, ...rest) => {
      const [job] = [...queue.workers.values()].flatMap(({ jobs }) => [...jobs.values()]);
      if (job !== undefined && queue.workers.leastLoaded !== undefined) {
        draft.delete(`kvd/queue/${queue.name}/running/${job.id}`);
        dispatcher.addToWaiting(draft, queue, job);
      }
      dispatch(draft, queue, ...rest);
    }),
  },
  {
    name: 'job-forgotten',
    title: 'the jobs of a dead worker are never requeued',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(LostAttempts, 'requeueJobsOfLostWorkers', () => () => undefined),
  },
  {
    name: 'priority-turned-round',
    title: 'the last waiting job is dispatched first',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(JobDispatcher, 'dispatchWaitingJobs', (dispatch) => (draft, queue, ...rest) => {
      const waiting = queue.ready.inOrder;
      const restore = overrideProperty(waiting, 'first', () => [...waiting].at(-1));
      dispatch(draft, queue, ...rest);
      restore();
    }),
  },
  {
    name: 'limit-exceeded',
    title: 'the rate limit of a queue is reset with every revision',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(JobDispatcher, 'dispatchWaitingJobs', (dispatch) => (draft, queue, ...rest) => {
      queue.recentStarts = [];
      dispatch(draft, queue, ...rest);
    }),
  },
  {
    name: 'schedule-missed',
    title: 'a schedule advances without adding its job',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(JobDispatcher, 'completeRevision', (complete) => (changes, ...rest) => {
      // When a schedule fires, the first change updates the schedule's key, and the others add the job.
      const isScheduleFiring = changes[0]?.key.includes('/schedule/') === true;
      return complete(isScheduleFiring ? changes.slice(0, 1) : changes, ...rest);
    }),
  },
  {
    name: 'unstarted-attempt-counted',
    title: 'a job that its worker never started loses an attempt when the worker dies',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(
      LostAttempts,
      'requeue',
      (requeue) => (draft, queue, job, loss) =>
        requeue(draft, queue, job, { ...loss, countsAsAttempt: true }),
    ),
  },
  {
    // If a worker dies while it runs several jobs (`isShared`), it is unknown which job caused the crash.
    name: 'neighbour-blamed',
    title: 'every job of a dead worker is treated as if it had run alone',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(
      LostAttempts,
      'recordCrash',
      (record) => (draft, queue, job) => record(draft, queue, job, { isShared: false }),
    ),
  },
  {
    // Steps are a job's saved intermediate results. `replaced` tells the dispatcher which jobs were replaced.
    name: 'job-inherits-keys',
    title: 'a job that replaces another one in the same transaction inherits its attempts and steps',
    scenario,
    skipsBackgroundWork: true,
    ...inClass(
      JobDispatcher,
      'completeRevision',
      (complete) => (changes, moment, triggers) =>
        complete(changes, moment, { ...triggers, replaced: undefined }),
    ),
  },
];
