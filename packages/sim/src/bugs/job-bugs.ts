/**
 * Planted bugs in job queues: the job dispatch that the state machine performs after a change, and time-driven
 * transitions.
 */
import type { KvState } from '@kvd/state';
import { type Bug, inClass } from './bug.js';

// The private members of the state machine that these bugs use.

interface Draft {
  delete(key: string): void;
}

interface Queue {
  readonly name: string;
  readonly workers: {
    readonly leastLoaded: string | undefined;
    values(): Iterable<{ readonly jobs: ReadonlyMap<string, number> }>;
  };
  readonly lists: { readonly waiting: { from(text: string): Iterable<string> } };
  begun: readonly unknown[];
  locationOf(id: string): { readonly order: string } | undefined;
}

type Step = (draft: Draft, queue: Queue, ...rest: unknown[]) => void;

interface DispatcherInternals {
  readonly deal: Step;
  readonly takeBack: Step;
  readonly wait: Step;
  readonly requeue: Step;
  readonly recordCrash: Step;
  settle(changes: readonly { readonly key: string }[], moment: unknown, settlement: object): unknown;
}

const dispatcherOf = (state: KvState): DispatcherInternals =>
  state.slotApplier.commands.committer.jobDispatcher as unknown as DispatcherInternals;
const scenario = 'data-model';

export const JOB_BUGS: readonly Bug[] = [
  {
    name: 'job-given-twice',
    title: 'the job of a busy worker is also dispatched to an idle worker',
    scenario,
    seed: 5,
    ...inClass(dispatcherOf, 'takeBack', (takeBack, dealer) => (draft, queue, ...rest) => {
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
    ...inClass(dispatcherOf, 'takeBack', () => () => undefined),
  },
  {
    name: 'priority-turned-round',
    title: 'the last waiting job is dispatched first',
    scenario,
    seed: 5,
    ...inClass(dispatcherOf, 'deal', (deal) => (draft, queue, ...rest) => {
      const { waiting } = queue.lists;
      Object.defineProperty(waiting, 'first', {
        get: () => [...waiting.from('')].at(-1),
        configurable: true,
      });
      deal(draft, queue, ...rest);
      Reflect.deleteProperty(waiting, 'first');
    }),
  },
  {
    name: 'limit-exceeded',
    title: 'the rate limit of a queue is reset with every revision',
    scenario,
    seed: 5,
    ...inClass(dispatcherOf, 'deal', (deal) => (draft, queue, ...rest) => {
      queue.begun = [];
      deal(draft, queue, ...rest);
    }),
  },
  {
    name: 'schedule-missed',
    title: 'a schedule advances without adding its job',
    scenario,
    seed: 3,
    ...inClass(dispatcherOf, 'settle', (settle) => (changes, ...rest) => {
      const isRun = changes[0]?.key.includes('/schedule/') === true;
      return settle(isRun ? changes.slice(0, 1) : changes, ...rest);
    }),
  },
  {
    name: 'unstarted-attempt-counted',
    title: 'a job that its worker never started loses an attempt when the worker dies',
    scenario,
    seed: 5,
    ...inClass(dispatcherOf, 'requeue', (requeue) => (draft, queue, id) => requeue(draft, queue, id, true)),
  },
  {
    name: 'neighbour-blamed',
    title: 'every job of a dead worker is treated as if it had run alone',
    scenario,
    seed: 5,
    ...inClass(
      dispatcherOf,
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
      dispatcherOf,
      'settle',
      (settle) => (changes, moment, settlement) =>
        settle(changes, moment, { ...settlement, replaced: undefined }),
    ),
  },
];
