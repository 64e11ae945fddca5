/**
 * The Paxos lessons that the console shows (packages/tools/console/src/learn). `scripts/lessons.mjs` generates them into
 * that directory.
 */
import type { ReplicaOverrides } from '../overrides.js';
import { DUEL } from './duel.js';
import { HALF_ACCEPTED } from './half-accepted.js';
import { HIGHEST_BALLOT } from './highest-ballot.js';
import { LOST_DISK } from './lost-disk.js';
import { LOST_PROMISE } from './lost-promise.js';
import { MINORITY } from './minority.js';
import { type Lesson, type LessonMoment, Narrator } from './story.js';

export const LESSONS: readonly Lesson[] = [
  MINORITY,
  DUEL,
  HALF_ACCEPTED,
  HIGHEST_BALLOT,
  LOST_PROMISE,
  LOST_DISK,
];

/** A lesson as the console shows it. */
export interface NarratedLesson extends Omit<Lesson, 'play'> {
  readonly moments: readonly LessonMoment[];
}

/**
 * Plays a lesson on the simulator.
 * @throws Error if one of its claims no longer holds
 */
export async function narrateLesson(
  { play, ...lesson }: Lesson,
  overrides?: ReplicaOverrides,
): Promise<NarratedLesson> {
  const narrator = new Narrator(lesson.seed, overrides);
  await play(narrator);
  return { ...lesson, moments: narrator.finish() };
}
