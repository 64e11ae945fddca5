/**
 * Tests the wait queue of locks and semaphores, including contenders that are old clients. Safety: the number of
 * holders never exceeds the capacity of any holder. Liveness: every waiter knows which contender blocks it, so none
 * waits forever.
 */
import * as fc from 'fast-check';
import t from 'tap';
import {
  type QueuedContender,
  countAdmitted,
  keyOf,
  sharedMarkerOf,
  blockerOf,
  queueOf,
  SHARED,
} from '../src/ownership/wait-queue.js';

const PREFIX = 'kvd/lock/x/';

interface Contender extends QueuedContender {
  readonly isOld: boolean;
  readonly mark: string | undefined;
  /** Whether this contender has determined that it may acquire. */
  isInside: boolean;
}

const kind = fc.constantFrom(
  { capacity: 1, isOld: true },
  { capacity: 1, isOld: false },
  { capacity: SHARED, isOld: false },
  { capacity: 2, isOld: false },
  { capacity: 3, isOld: false },
);
/** Each step is chosen at random: a contender enqueues, checks whether it may acquire, or leaves. */
const step = fc.record({ type: fc.constantFrom('queue', 'look', 'look', 'leave'), kind, whom: fc.nat(9) });

/** The rule of release 293d463: the holder is the first of all keys that end in a lease ID. */
function mayEnterByOldRule(there: readonly Contender[], { key }: Contender): boolean {
  const known = there.filter((each) => /^[0-9a-f]{16}$/.test(each.key.slice(PREFIX.length)));
  return known[0]?.key === key;
}

function keysOf(there: readonly Contender[]): { key: string; createRevision: number }[] {
  return there.flatMap(({ key, mark, createRevision }) =>
    [key, ...(mark === undefined ? [] : [mark])].map((each) => ({ key: each, createRevision })),
  );
}

/** Runs the steps with contenders of these kinds. Returns false if there are ever too many holders. */
function isKept(
  steps: readonly { type: string; kind: { capacity: number; isOld: boolean }; whom: number }[],
): boolean {
  let there: Contender[] = [];
  for (const [i, { type, kind: chosen, whom }] of steps.entries()) {
    const one = there[whom % Math.max(1, there.length)];
    if (type === 'queue') {
      const key = keyOf(PREFIX, i + 1, chosen.capacity);
      const mark = sharedMarkerOf(key, chosen.capacity);
      there.push({ key, mark, createRevision: i + 1, ...chosen, isInside: false });
    } else if (one !== undefined && type === 'leave') there = there.filter((each) => each !== one);
    else if (one !== undefined) {
      const queue = queueOf(keysOf(there), PREFIX);
      const at = queue.findIndex(({ key }) => key === one.key);
      one.isInside ||= one.isOld ? mayEnterByOldRule(there, one) : blockerOf(queue, at).type === 'none';
    }
    const inside = there.filter(({ isInside }) => isInside);
    if (inside.some(({ capacity }) => inside.length > capacity)) return false;
  }
  return true;
}

t.test(
  'holders never exceed the capacity of any holder, even with old clients contending for a lock',
  async () => {
    // Old clients do not support semaphores, so none of them requests one.
    const isOfLock = ({ kind: { capacity } }: { kind: { capacity: number } }): boolean =>
      capacity === 1 || capacity === SHARED;
    const isOfSemaphore = ({ kind: { isOld } }: { kind: { isOld: boolean } }): boolean => !isOld;
    const steps = fc.array(step, { maxLength: 60 });
    await fc.assert(
      fc.property(steps, (all) => isKept(all.filter(isOfLock))),
      { numRuns: 2_000 },
    );
    await fc.assert(
      fc.property(steps, (all) => isKept(all.filter(isOfSemaphore))),
      { numRuns: 2_000 },
    );
  },
);

t.test(
  "the first contender always holds, and a waiter's blocker is always ahead of it in the queue",
  async () => {
    const rooms = fc.array(fc.constantFrom(1, 2, 3, SHARED), { minLength: 1, maxLength: 12 });
    await fc.assert(
      fc.property(rooms, (all) => {
        const queue = all.map((capacity, i) => ({ key: String(i), createRevision: i + 1, capacity }));
        return queue.every((_, at) => {
          const obstacle = blockerOf(queue, at);
          if (at < countAdmitted(queue)) return obstacle.type === 'none';
          if (obstacle.type === 'none') return false;
          if (obstacle.type === 'any-holder') return true;
          // The waiter cannot acquire while this blocker is present, even if all others ahead of it have left.
          const pair = [queue[Number(obstacle.key)], queue[at]] as QueuedContender[];
          return countAdmitted(pair) === 1 && Number(obstacle.key) < at;
        });
      }),
    );
  },
);

t.test('old clients see a shared contender as an ordinary one that they must wait for', async (t) => {
  const key = keyOf(PREFIX, 26, SHARED);
  t.equal(key, 'kvd/lock/x/000000000000001a');
  t.equal(sharedMarkerOf(key, SHARED), 'kvd/lock/x/000000000000001a-shared');
  t.equal(keyOf(PREFIX, 26, 1), key);
  t.equal(keyOf(PREFIX, 26, 5), 'kvd/lock/x/000000000000001a-5');
});
