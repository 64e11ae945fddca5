/**
 * Fetches the data of the Coordination view: the coordination primitives that applications use (locks, elections,
 * semaphores, leases), the members, and the tokens with their permissions.
 *
 * Locks, elections and semaphores have no endpoint of their own. They are read from their keys: each client that holds
 * or waits for one (a contender) has a key such as `kvd/lock/NAME/LEASE`, attached to its lease.
 */
import { type Bytes, readBytesField } from '../api/bytes.js';
import { callJson, hasNoQuorum } from '../api/call.js';
import { readAllLines } from '../api/streams.js';
import type { AuthInfo, Grant, RangeFields } from '../api/types.js';
import { type Occupancy, occupancyOf, capacityOf } from './holders.js';
import { readSystemResources, type SystemResources } from './system-keyspace.js';

/** A client that holds a lock or leads an election, or is waiting to. */
export interface Contender {
  /** The value of the contender's key, which the view shows as the client's name. */
  readonly value: Bytes;
  readonly lease: string;
}

/** A lock, election or semaphore. */
export interface ContendedResource extends Occupancy {
  readonly name: Bytes;
  /** The holders, followed by the waiters in queue order. */
  readonly queue: readonly Contender[];
}

export interface LeaseInfo {
  readonly lease: string;
  readonly ttlMs: number;
  readonly remainingMs: number;
}

export interface MemberSummary {
  readonly id: number;
  readonly role: string;
  readonly leader: boolean;
  readonly lag: number | null;
  readonly note: string;
}

export interface TokenInfo {
  readonly name: string;
  readonly admin: boolean;
  readonly grants: readonly Grant[];
  readonly ranges?: readonly RangeFields[];
  readonly created: string;
  /** When the token expires. Absent if it never does. */
  readonly ends?: string;
  /** Rate limits: `rate` in requests per second, and `rateBytes` in bytes per second. */
  readonly rate?: number;
  readonly rateBytes?: number;
  /** Storage quotas. `used` is the current usage. */
  readonly maxKeys?: number;
  readonly maxBytes?: number;
  readonly used?: { readonly keys: number; readonly bytes: number };
}

export interface CoordinationState extends SystemResources {
  readonly locks: readonly ContendedResource[];
  readonly elections: readonly ContendedResource[];
  readonly semaphores: readonly ContendedResource[];
  readonly leases: readonly LeaseInfo[];
  readonly members: readonly MemberSummary[];
  /** The replicas that are waiting to join the cluster. */
  readonly waiting: readonly { readonly id: number; readonly address: string }[];
  readonly auth: AuthInfo & { readonly tokens: readonly TokenInfo[] };
}

/** The maximum number of keys read for each kind of resource. */
const SHOWN_MAX = 1_000;

export async function readCoordination(signal: AbortSignal): Promise<CoordinationState> {
  const options = { signal };
  const [locks, elections, semaphores, systemResources, leases, { members, waiting }, auth] =
    await Promise.all([
      readContendedResources('kvd/lock/', signal),
      readContendedResources('kvd/election/', signal),
      readContendedResources('kvd/semaphore/', signal),
      readSystemResources(signal),
      readAllLines<LeaseInfo>('/v1/leases', options),
      readMembers(signal),
      callJson<CoordinationState['auth']>('/v1/auth?tokens=true', options),
    ]);
  return { ...systemResources, locks, elections, semaphores, leases, members, waiting, auth };
}

/** Only a leader can report the state of the members. Without one, the list is empty. */
function readMembers(signal: AbortSignal): Promise<Pick<CoordinationState, 'members' | 'waiting'>> {
  if (!hasNoQuorum.peek()) return callJson('/v1/members', { signal });
  return Promise.resolve({ members: [], waiting: [] });
}

interface ContenderEntry extends Contender {
  readonly key: Bytes;
  readonly createRevision: number;
}

/**
 * A contender that wants a lock in shared mode writes a second key as a marker: its own key plus this suffix
 * (packages/sdk/client/src/ownership/wait-queue.ts).
 */
const SHARED_SUFFIX = '-shared';

/** Reads the keys `<prefix><name>/<lease>` and groups them by name. The oldest keys of a name belong to the holders. */
async function readContendedResources(prefix: Bytes, signal: AbortSignal): Promise<ContendedResource[]> {
  const entries = await readAllLines<{ readonly createRevision: number; readonly lease?: string }>(
    `/v1/kv?prefix=${prefix}&limit=${SHOWN_MAX}`,
    { signal },
  );
  const byName = new Map<Bytes, ContenderEntry[]>();
  const sharedModeKeys = new Set<Bytes>();
  for (const entry of entries) {
    const key = readBytesField(entry, 'key');
    if (key.endsWith(SHARED_SUFFIX)) {
      sharedModeKeys.add(key.slice(0, -SHARED_SUFFIX.length));
      continue;
    }
    const name = key.slice(prefix.length, key.lastIndexOf('/'));
    const contender = {
      key,
      value: readBytesField(entry, 'value'),
      lease: entry.lease ?? '',
      createRevision: entry.createRevision,
    };
    byName.set(name, [...(byName.get(name) ?? []), contender]);
  }
  return [...byName].map(([name, contenders]) => {
    const queue = contenders.sort((a, b) => a.createRevision - b.createRevision);
    return { name, queue, ...occupancyOf(queue.map(({ key }) => capacityOf(key, sharedModeKeys.has(key)))) };
  });
}
