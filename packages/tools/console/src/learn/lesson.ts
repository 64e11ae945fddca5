/**
 * The types and the loader of the Paxos lessons in the console's Learn view. A lesson is a narrated run of kvd's
 * simulator (packages/verify/sim/src/lessons), stored in lessons.json. That file is loaded only when the view is opened.
 */
import { signal } from '@preact/signals';

export interface Lesson {
  readonly name: string;
  readonly title: string;
  /** A one-line summary. */
  readonly about: string;
  /** The random seed of the simulator run. */
  readonly seed: number;
  readonly moments: readonly Moment[];
}

/** One step of a lesson: a narrated snapshot of the cluster. The field names are those of lessons.json. */
export interface Moment {
  /** What happened in this moment. */
  readonly sentence: string;
  /** The general Paxos rule that explains this moment. */
  readonly why: string;
  /** A question for the reader. The next moment reveals the answer. */
  readonly question: Question | null;
  readonly isFault: boolean;
  readonly isElection: boolean;
  readonly replicas: readonly LessonReplica[];
  /** For each slot, the values that a majority has ever had on disk. Two values in one slot are a safety violation. */
  readonly chosen: readonly { readonly slot: number; readonly values: readonly string[] }[];
  readonly messages: readonly LessonMessage[];
  /** Each client's write: the value, the replica it asked, and the response (empty while it waits). */
  readonly clients: readonly { readonly value: string; readonly replica: number; readonly answer: string }[];
}

export interface Question {
  readonly text: string;
  readonly answers: readonly string[];
  /** The index of the correct answer. */
  readonly right: number;
  /** For each answer, the explanation of why it is wrong. */
  readonly fails: readonly string[];
}

export interface LessonReplica {
  readonly id: number;
  /** A key of STATE_LABELS in moment-view.tsx, such as `leads` or `follows`. */
  readonly state: string;
  /** The highest ballot promised, such as `2.3` (round 2, replica 3). Empty if there is none. */
  readonly promised: string;
  /** The replicas that it is partitioned from. */
  readonly cutFrom: readonly number[];
  readonly log: readonly LogEntry[];
}

export interface LogEntry {
  readonly slot: number;
  readonly value: string;
  readonly ballot: string;
  /** True if this replica knows that the entry is chosen. */
  readonly isKnown: boolean;
}

export interface LessonMessage {
  readonly from: number;
  readonly to: readonly number[];
  /** The receivers that never got the message. */
  readonly lost: readonly number[];
  /** The receivers to which the message is still in flight. */
  readonly underWay: readonly number[];
  /** The message type, such as `prepare`. */
  readonly message: string;
  readonly ballot: string;
  readonly slot: number;
  readonly value: string;
}

/** Null until the lessons have been loaded. */
export const lessons = signal<readonly Lesson[] | null>(null);

/** @throws TypeError if the replica does not respond */
export async function loadLessons(): Promise<void> {
  if (lessons.value !== null) return;
  const { default: loaded } = await import('./lessons.json', { with: { type: 'json' } });
  // The cast lets the build succeed with an outdated lessons.json, so that the file can be regenerated after its format
  // changes. lessons.test.ts in packages/verify/sim checks the type.
  lessons.value = loaded as unknown as readonly Lesson[];
}
