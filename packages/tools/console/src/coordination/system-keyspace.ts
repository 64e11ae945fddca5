/**
 * Lists journals (append-only logs) and groups (sets of live clients) for the console. Both are stored as
 * ordinary keys in the system keyspace, the keys below `kvd/`.
 */
import { type Bytes, readBytesField } from '../api/bytes.js';
import { readAllLines } from '../api/streams.js';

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
  readonly groups: readonly GroupSummary[];
}

const GROUPS = 'kvd/group/';
const SHOWN_MAX = 50;
const MEMBERS_MAX = 1_000;

export async function readSystemResources(signal: AbortSignal): Promise<SystemResources> {
  const options = { signal };
  const [journals, members] = await Promise.all([
    readAllLines<JournalSummary>('/v1/journals', options),
    readAllLines<object>(`/v1/kv?prefix=${GROUPS}&limit=${MEMBERS_MAX}`, options),
  ]);
  return { journals: journals.slice(0, SHOWN_MAX), groups: groupsOf(members) };
}

/** Each member of a group has one key below `kvd/group/NAME/`. Collects the values of those keys by group name. */
function groupsOf(entries: readonly object[]): GroupSummary[] {
  const byName = new Map<Bytes, Bytes[]>();
  for (const entry of entries) {
    const key = readBytesField(entry, 'key');
    const name = key.slice(GROUPS.length, key.lastIndexOf('/'));
    byName.set(name, [...(byName.get(name) ?? []), readBytesField(entry, 'value')]);
  }
  return [...byName].map(([name, members]) => ({ name, members }));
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
