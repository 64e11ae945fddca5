/**
 * Cluster-wide limits that all clients share, such as the number of sessions or leases. The quota owner is the client
 * that a new resource is charged to. Once a limit is reached, owners that hold few such resources may still exceed it
 * by a small reserve, so that one client cannot lock out the others (capacity-reserve.ts in protocol).
 */
import { hasCapacityFor, type Quota, supports } from '@kvd/store-protocol';

export interface QuotaOwner {
  /** The owner of whatever the command creates (`Principal.owner`). Empty if there is no token. */
  readonly owner: string;
  /** True for a replica acting on its own behalf, which always counts as holding nothing. */
  readonly isReplica: boolean;
  /** The cluster version when the command is applied. Clusters without capability `token-identity` have no reserve. */
  readonly clusterVersion: number;
  /** The token's own limits. Absent if there is no token. */
  readonly quota?: Quota | undefined;
}

/** True if the owner may acquire one more unit of a resource that is limited to `max`. */
export function isWithinSharedLimit(
  { isReplica, clusterVersion }: QuotaOwner,
  ownerUsage: number,
  totalUsage: number,
  max: number,
): boolean {
  return supports(clusterVersion, 'token-identity')
    ? hasCapacityFor(isReplica ? 0 : ownerUsage, totalUsage, max)
    : totalUsage < max;
}
