/**
 * The judge of journals and queues. It looks at the keys alone, and knows nothing of how they get their numbers: each
 * journal has the numbers 1, 2, 3 and so on in the order of its entries, also after all were deleted, and each value
 * once. The same holds for the jobs of a queue; a job keeps its number wherever it waits or runs.
 */
import type { PlainEntry, PlainRevision } from '../reference/versions.js';
import { ODD_QUEUE } from '../workload/keys.js';
import { safety } from './violation.js';

const ENTRY = /^(kvd\/journal\/[^/]*\/)(\d{16})$/;
const PLACE = /^(kvd\/queue\/[^/]*\/)(?:ready\/|later\/\d{16}-)(?:[+:]\d{6}-)?(\d{16})$/;
const RUNNING = /^(kvd\/queue\/[^/]*\/)running\/(.*)$/;
const WITH_VALUE = /^kvd\/(?:journal|queue)\/[^/]*\/(?:\d{16}$|job\/)/;

interface Numbered {
  readonly prefix: string;
  readonly number: number;
  /** The id of a job; empty for an entry. */
  readonly owner: string;
}

export function judgeNumbers(revisions: readonly PlainRevision[]): void {
  const last = new Map<string, number>();
  const owners = new Map<string, string>();
  const values = new Set<string>();
  for (const { revision, events: all } of revisions) {
    const events = all.filter(({ key }) => !key.startsWith(`kvd/queue/${ODD_QUEUE}/`));
    const made = events.flatMap(({ after }) => (after === null ? [] : (numberedBy(after) ?? [])));
    // The jobs of one revision may begin in another order.
    for (const { prefix, number, owner } of made.sort((a, b) => a.number - b.number)) {
      if (owner !== '' && owners.get(prefix + number) === owner) continue;
      const expected = (last.get(prefix) ?? 0) + 1;
      if (number !== expected)
        throw safety(
          'numbers',
          `revision ${revision} made ${number} of ${prefix}, and the next was ${expected}`,
        );
      last.set(prefix, number);
      owners.set(prefix + number, owner);
    }
    for (const { key, after } of events) {
      if (after === null || !WITH_VALUE.test(key)) continue;
      if (values.has(after.value))
        throw safety('numbers', `revision ${revision} added ${after.value} again, as ${key}`);
      values.add(after.value);
    }
  }
}

function numberedBy({ key, value }: PlainEntry): Numbered | null {
  const [, journal, entry] = ENTRY.exec(key) ?? [];
  if (journal !== undefined) return { prefix: journal, number: Number(entry), owner: '' };
  const [, queue, place] = PLACE.exec(key) ?? [];
  if (queue !== undefined) return { prefix: queue, number: Number(place), owner: value };
  const [, prefix, owner = ''] = RUNNING.exec(key) ?? [];
  if (prefix === undefined) return null;
  return { prefix, number: (JSON.parse(value) as { readonly place: number }).place, owner };
}
