/**
 * Lists journals (append-only logs) and groups (sets of live clients) for the console. Both are stored as
 * ordinary keys in the system keyspace, the keys below `kvd/`.
 */
import { type Bytes, bytesOf } from '../api/bytes.js';
import { readAllLines } from '../api/streams.js';
import { type Listing, readMemberKeys, type Selection } from './member-keys.js';

export interface JournalSummary {
  readonly name: string;
  /** The number of the journal's last entry. */
  readonly last: number;
}

export interface GroupSummary {
  readonly name: Bytes;
  readonly members: readonly Bytes[];
}

export interface SystemResources {
  readonly journals: readonly JournalSummary[];
  readonly groups: Listing<GroupSummary>;
}

export async function readSystemResources(
  selection: Selection,
  signal: AbortSignal,
): Promise<SystemResources> {
  const [journals, { items, isComplete }] = await Promise.all([
    readAllLines<JournalSummary>('/v1/journals', { signal }),
    readMemberKeys('kvd/group/', selection, signal),
  ]);
  const groups = items.map(({ name, keys }) => ({ name, members: keys.map(({ value }) => value) }));
  return {
    journals: journals.filter(({ name }) => bytesOf(name).startsWith(selection.namePrefix)),
    groups: { items: groups, isComplete },
  };
}

const SYSTEM_PREFIXES: readonly (readonly [Bytes, string])[] = [
  ['kvd/lock/', 'a lock'],
  ['kvd/election/', 'an election'],
  ['kvd/journal/', 'a journal'],
  ['kvd/queue/', 'a queue'],
  ['kvd/group/', 'a group'],
  ['kvd/semaphore/', 'a semaphore'],
  ['kvd/object/', 'a shared object'],
];

/**
 * Describes the structure that a system key belongs to; such keys should not be edited by hand. Returns an empty string
 * for an ordinary key.
 */
export function describeSystemKey(key: Bytes): string {
  return SYSTEM_PREFIXES.find(([prefix]) => key.startsWith(prefix))?.[1] ?? '';
}
