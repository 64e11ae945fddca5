/**
 * The invariant checker for the sequence numbers of journals and queues. It inspects only the keys and is independent
 * of how numbers are assigned. Each journal must number its entries 1, 2, 3 and so on, in order, even after all of them
 * were deleted, and must contain each value once. The same holds for the jobs of a queue; a job keeps its number
 * whether it is waiting or running.
 */
import type { ModelEntry, ModelRevision } from '../reference/versions.js';
import { FUZZ_QUEUE } from '../workload/keys.js';
import { safety } from './violation.js';

const ENTRY = /^(kvd\/journal\/[^/]*\/)(\d{16})$/;
const WAITING_JOB = /^(kvd\/queue\/[^/]*\/)(?:ready\/|later\/\d{16}-)(?:[+:]\d{6}-)?(\d{16})$/;
const RUNNING = /^(kvd\/queue\/[^/]*\/)running\/(.*)$/;
const WITH_VALUE = /^kvd\/(?:journal|queue)\/[^/]*\/(?:\d{16}$|job\/)/;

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
    const events = all.filter(({ key }) => !key.startsWith(`kvd/queue/${FUZZ_QUEUE}/`));
    const assigned = events.flatMap(({ after }) => (after === null ? [] : (numberedItemOf(after) ?? [])));
    // The jobs of one revision may start in a different order.
    for (const { prefix, number, jobId } of assigned.sort((a, b) => a.number - b.number)) {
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
  const [, prefix, jobId = ''] = RUNNING.exec(key) ?? [];
  if (prefix === undefined) return null;
  // The record of a running job stores its sequence number in the field `place` (JOBS.md).
  return { prefix, number: (JSON.parse(value) as { readonly place: number }).place, jobId };
}
