/**
 * The client that requests one more unit of a resource with a shared limit, and the check whether there is capacity for
 * it (capacity-reserve.ts in protocol).
 */
import { hasCapacityFor, TOKEN_IDENTITY_VERSION } from '@kvd/protocol';

export interface QuotaOwner {
  /** The owner of whatever the command creates (`Principal.owner`). Empty if there is no token. */
  readonly owner: string;
  /** True for a replica acting on its own behalf, which always counts as holding nothing. */
  readonly isReplica: boolean;
  /** The cluster version at the slot. Members on lower versions keep no reserve. */
  readonly clusterVersion: number;
}

export function isWithinSharedLimit(
  { isReplica, clusterVersion }: QuotaOwner,
  ownerUsage: number,
  totalUsage: number,
  max: number,
): boolean {
  return clusterVersion >= TOKEN_IDENTITY_VERSION
    ? hasCapacityFor(isReplica ? 0 : ownerUsage, totalUsage, max)
    : totalUsage < max;
}
