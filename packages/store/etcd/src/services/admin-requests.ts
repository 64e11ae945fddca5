/** The checks and requests that kvd's implementations of etcd's Cluster and Maintenance services share. */
import type { MemberChange, MembersReport } from '@kvd/store-protocol';
import { currentRevision, read } from '../kv/reads.js';
import type { Caller } from '../ports.js';
import { statusOf } from './status.js';

/**
 * The admin check for calls that this replica serves locally. If authentication is disabled, every client is an admin.
 * @throws StatusError
 */
export async function checkAdmin({ userId, ports }: Caller): Promise<void> {
  const refusal = await ports.adminRefusalOf(userId);
  if (refusal !== null) throw statusOf(refusal, userId);
}

/**
 * Requests the member list from the leader, after applying `change` if there is one.
 * @throws StatusError
 */
export async function requestMembers(caller: Caller, change: MemberChange | null): Promise<MembersReport> {
  // `plan: true` would be a dry run.
  return (await read(caller, { type: 'members', change, plan: false, force: false }, 'members')).report;
}

/**
 * Waits until this replica has applied every write acknowledged before the call, by making a linearizable read.
 * @throws StatusError
 */
export async function catchUp(caller: Caller): Promise<void> {
  await currentRevision(caller);
}
