/** Combines an erasure with the members' progress: which of them have purged it from their files, and which have not. */
import type { ClusterId } from '@kvd/protocol';
import type { JsonFields } from '../json/entry-json.js';
import { erasureJson } from './erasure-json.js';
import type { Erasure, PurgeProgress } from './erasures.js';

/**
 * The members whose files may still contain values that the erasure has erased. A member that has not reported to the
 * present leader counts only until the erasure is complete, because completion is recorded once all have purged.
 */
export function pendingMembers(
  erasure: Erasure,
  members: readonly PurgeProgress[],
): readonly PurgeProgress[] {
  return members.filter(({ purgedThrough }) =>
    purgedThrough === null ? erasure.completedMs === null : purgedThrough < erasure.id,
  );
}

/** Why a member has not purged yet. Never empty. */
function purgeDelayReason({ purgedThrough, waitingFor }: PurgeProgress): string {
  if (waitingFor !== '') return waitingFor;
  return purgedThrough === null ? 'it has not reported to the leader' : 'the next purge round has not begun';
}

/** Such as `replica 2: its log is being truncated; replica 3: …`. */
export function pendingMembersText(pending: readonly PurgeProgress[]): string {
  return pending.map((member) => `replica ${member.id}: ${purgeDelayReason(member)}`).join('; ');
}

/** One line of `kvctl erasures -o json` and of GET /v1/erasures. readErasure() accepts it. */
export function erasureStatusJson(
  erasure: Erasure,
  cluster: ClusterId,
  members: readonly PurgeProgress[],
): JsonFields {
  const pending = pendingMembers(erasure, members);
  const quarantined = members.flatMap(({ id, quarantined: directories }) =>
    directories.map((directory) => ({ replica: id, directory })),
  );
  return {
    ...erasureJson(erasure, cluster),
    purged: members.filter((member) => !pending.includes(member)).map(({ id }) => id),
    pending: pending.map((member) => ({ replica: member.id, waitingFor: purgeDelayReason(member) })),
    ...(quarantined.length > 0 && { quarantined }),
  };
}
