/**
 * The simulator's invariant checker for the sequence numbers of journals (append-only lists) and job queues, which are
 * both stored as keys. It inspects only the history of those keys, and is independent of how numbers are assigned.
 *
 * Each journal must number its entries 1, 2, 3 and so on, in order, even after all of them were deleted. The same holds
 * for the jobs of a queue; a job keeps its number whether it is waiting or running. Only a job of a group may get
 * a second number, when it is admitted. No value may be added twice.
 */
import type { ModelEntry, ModelRevision } from '../reference/versions.js';
import { FUZZ_QUEUE, WORKFLOW_FUZZ_QUEUE } from '../workload/keys.js';
import { safety } from './violation.js';

/** A journal entry: `kvd/journal/NAME/NUMBER`. Captures the prefix and the number. */
const ENTRY = /^(kvd\/journal\/[^/]*\/)(\d{16})$/;
/**
 * `kvd/queue/NAME/ready/NUMBER` or `…/later/TIME-NUMBER`, with an optional priority before NUMBER. The value is the job
 * id.
 */
const WAITING_JOB = /^(kvd\/queue\/[^/]*\/)(?:ready\/|later\/\d{16}-)(?:[+:]\d{6}-)?(\d{16})$/;
/** A running job, or a job of a group: `kvd/queue/NAME/running/JOB_ID` or `…/group/JOB_ID`. */
const JOB_WITH_PLACE = /^(kvd\/queue\/[^/]*\/)(?:running|group)\/(.*)$/;
/** The keys that hold what a client added: a journal entry, or a job's data under `job/`. */
const WITH_VALUE = /^kvd\/(?:journal|queue)\/[^/]*\/(?:\d{16}$|job\/)/;
const FUZZ_PREFIXES = [FUZZ_QUEUE, WORKFLOW_FUZZ_QUEUE].map((queue) => `kvd/queue/${queue}/`);

interface NumberedItem {
  readonly prefix: string;
  readonly number: number;
  /** The job id, or an empty string for a journal entry. */
  readonly jobId: string;
}

export function checkSequenceNumbers(revisions: readonly ModelRevision[]): void {
  const last = new Map<string, number>();
  const jobIds = new Map<string, string>();
  const values = new Set<string>();
  for (const { revision, events: all } of revisions) {
    // The fuzzers write the keys of their queues directly, so those queues follow no rules.
    const events = all.filter(({ key }) => !FUZZ_PREFIXES.some((prefix) => key.startsWith(prefix)));
    const assigned = events.flatMap(({ after }) => (after === null ? [] : (numberedItemOf(after) ?? [])));
    // Sort, because the events of one revision need not be in the order of their sequence numbers.
    for (const { prefix, number, jobId } of assigned.sort((a, b) => a.number - b.number)) {
      // A known job has moved to another key, and kept its number.
      if (jobId !== '' && jobIds.get(prefix + number) === jobId) continue;
      const expected = (last.get(prefix) ?? 0) + 1;
      if (number !== expected)
        throw safety(
          'numbers',
          `revision ${revision} assigned sequence number ${number} in ${prefix}, expected ${expected}`,
        );
      last.set(prefix, number);
      jobIds.set(prefix + number, jobId);
    }
    for (const { key, after } of events) {
      if (after === null || !WITH_VALUE.test(key)) continue;
      if (values.has(after.value))
        throw safety('numbers', `revision ${revision} added ${after.value} again, as ${key}`);
      values.add(after.value);
    }
  }
}

function numberedItemOf({ key, value }: ModelEntry): NumberedItem | null {
  const [, journal, entry] = ENTRY.exec(key) ?? [];
  if (journal !== undefined) return { prefix: journal, number: Number(entry), jobId: '' };
  const [, queue, sequence] = WAITING_JOB.exec(key) ?? [];
  if (queue !== undefined) return { prefix: queue, number: Number(sequence), jobId: value };
  const [, prefix, jobId = ''] = JOB_WITH_PLACE.exec(key) ?? [];
  if (prefix === undefined) return null;
  // These records store the job's sequence number in the field `place`, and that of an admission in `ready`.
  const { place, ready = place } = JSON.parse(value) as { readonly place: number; readonly ready?: number };
  return { prefix, number: ready, jobId };
}
