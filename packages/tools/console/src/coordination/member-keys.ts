/**
 * Reads the keys `<prefix><name>/<lease>` by which clients take part in locks, elections, semaphores and groups. The
 * number of keys is limited, and a name is returned either with all of its keys or not at all.
 */
import { type Bytes, percentEncode, readBytesField } from '../api/bytes.js';
import { readAllLines } from '../api/streams.js';

/** Which resources to read. */
export interface Selection {
  readonly namePrefix: Bytes;
  /** The maximum number of keys to read for each kind of resource. */
  readonly keysMax: number;
}

export interface Listing<T> {
  readonly items: readonly T[];
  /** False if there are more than `keysMax` keys. */
  readonly isComplete: boolean;
}

export interface MemberKey {
  readonly key: Bytes;
  /** The view shows it as the client's name. */
  readonly value: Bytes;
  readonly lease: string;
  readonly createRevision: number;
}

export interface NamedKeys {
  readonly name: Bytes;
  readonly keys: readonly MemberKey[];
}

export async function readMemberKeys(
  prefix: Bytes,
  { namePrefix, keysMax }: Selection,
  signal: AbortSignal,
): Promise<Listing<NamedKeys>> {
  const entries = await readAllLines<{ readonly createRevision: number; readonly lease?: string }>(
    `/v1/kv?prefix=${percentEncode(prefix + namePrefix)}&limit=${keysMax + 1}`,
    { signal },
  );
  const byName = new Map<Bytes, MemberKey[]>();
  for (const entry of entries.slice(0, keysMax)) {
    const key = readBytesField(entry, 'key');
    const name = key.slice(prefix.length, key.lastIndexOf('/'));
    const keys = byName.get(name) ?? [];
    const { lease = '', createRevision } = entry;
    keys.push({ key, value: readBytesField(entry, 'value'), lease, createRevision });
    byName.set(name, keys);
  }
  // The holder of a lock may be among its keys that were not read.
  const firstUnread = readBytesField(entries[keysMax] ?? {}, 'key');
  const items = [...byName]
    .filter(([name]) => !firstUnread.startsWith(`${prefix}${name}/`))
    .map(([name, keys]) => ({ name, keys }));
  return { items, isComplete: entries.length <= keysMax };
}
