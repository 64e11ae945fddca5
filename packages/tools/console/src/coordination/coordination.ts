/**
 * Fetches the data of the Coordination view: the coordination primitives that applications use (locks, elections,
 * semaphores, leases), the members, and the tokens with their permissions.
 *
 * Locks, elections and semaphores have no endpoint of their own. They are read from their keys: each client that holds
 * or waits for one (a contender) has a key such as `kvd/lock/NAME/LEASE`, attached to its lease.
 */
import type { Bytes } from '../api/bytes.js';
import { callJson, hasNoQuorum } from '../api/call.js';
import { readAllLines } from '../api/streams.js';
import type { AuthInfo, Grant, RangeFields } from '../api/types.js';
import { type Occupancy, occupancyOf, capacityOf } from './holders.js';
import {
  type Listing,
  type MemberKey,
  type NamedKeys,
  readMemberKeys,
  type Selection,
} from './member-keys.js';
import { readSystemResources, type SystemResources } from './system-keyspace.js';

/** A lock, election or semaphore. */
export interface ContendedResource extends Occupancy {
  readonly name: Bytes;
  /** The holders, followed by the waiters in queue order. */
  readonly queue: readonly MemberKey[];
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
  readonly locks: Listing<ContendedResource>;
  readonly elections: Listing<ContendedResource>;
  readonly semaphores: Listing<ContendedResource>;
  readonly leases: readonly LeaseInfo[];
  readonly members: readonly MemberSummary[];
  /** The replicas that are waiting to join the cluster. */
  readonly waiting: readonly { readonly id: number; readonly address: string }[];
  readonly auth: AuthInfo & { readonly tokens: readonly TokenInfo[] };
}

export async function readCoordination(
  selection: Selection,
  signal: AbortSignal,
): Promise<CoordinationState> {
  const options = { signal };
  const [locks, elections, semaphores, systemResources, leases, { members, waiting }, auth] =
    await Promise.all([
      readContendedResources('kvd/lock/', selection, signal),
      readContendedResources('kvd/election/', selection, signal),
      readContendedResources('kvd/semaphore/', selection, signal),
      readSystemResources(selection, signal),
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

/**
 * A contender that wants a lock in shared mode writes a second key as a marker: its own key plus this suffix
 * (packages/sdk/client/src/ownership/wait-queue.ts).
 */
const SHARED_SUFFIX = '-shared';

/** Those with waiters come first, because they are what an operator looks for. */
async function readContendedResources(
  prefix: Bytes,
  selection: Selection,
  signal: AbortSignal,
): Promise<Listing<ContendedResource>> {
  const { items, isComplete } = await readMemberKeys(prefix, selection, signal);
  const hasWaiters = ({ queue, holderCount }: ContendedResource): number =>
    Number(queue.length > holderCount);
  return { items: items.map(contendedResourceOf).sort((a, b) => hasWaiters(b) - hasWaiters(a)), isComplete };
}

/** The oldest keys of a name belong to the holders. */
function contendedResourceOf({ name, keys }: NamedKeys): ContendedResource {
  const allKeys = new Set(keys.map(({ key }) => key));
  const queue = keys
    .filter(({ key }) => !key.endsWith(SHARED_SUFFIX))
    .sort((a, b) => a.createRevision - b.createRevision);
  return {
    name,
    queue,
    ...occupancyOf(queue.map(({ key }) => capacityOf(key, allKeys.has(key + SHARED_SUFFIX)))),
  };
}
