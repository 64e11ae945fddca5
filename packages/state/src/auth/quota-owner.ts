/**
 * The client that requests one more unit of a resource with a shared limit, and the check whether there is capacity for
 * it (capacity-reserve.ts in protocol).
 */
import { hasCapacityFor, IDENTITY_LEVEL } from '@kvd/protocol';

export interface QuotaOwner {
  /** The owner of whatever the command creates (`Principal.owner`). Empty if there is no token. */
  readonly owner: string;
  /** True for a replica acting on its own behalf, which always counts as holding nothing. */
  readonly isReplica: boolean;
  /** The cluster version at the slot. Members on lower versions keep no reserve. */
  readonly level: number;
}

export function isWithinSharedLimit(
  { isReplica, level }: QuotaOwner,
  own: number,
  all: number,
  max: number,
): boolean {
  return level >= IDENTITY_LEVEL ? hasCapacityFor(isReplica ? 0 : own, all, max) : all < max;
}
