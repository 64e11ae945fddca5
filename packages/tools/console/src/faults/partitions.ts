/** Partitions the network of a local test cluster for the console's fault buttons. A partition heals after 30 s. */
import { endpointId, members, switchToMember } from '../state/cluster.js';
import { injectFault } from '../state/local.js';

/** Groups of replicas that will not reach each other. */
export type PartitionGroups = readonly (readonly number[])[];

/** @throws ApiError */
export async function injectPartition(sides: PartitionGroups): Promise<void> {
  await injectFault({ do: 'cut', sides });
  // Connect the page to the replica that can still reach the most peers, since that replica knows the most about what
  // happens next.
  const reachableCount = (a: number): number =>
    members.value.filter(({ id }) => !areSeparated(a, id, sides)).length;
  const [best] = members.value.toSorted((a, b) => reachableCount(b.id) - reachableCount(a.id));
  if (best !== undefined && reachableCount(best.id) > reachableCount(endpointId.value))
    await switchToMember(best);
}

function areSeparated(a: number, b: number, sides: PartitionGroups): boolean {
  const [sideOfA, sideOfB] = [a, b].map((id) => sides.findIndex((side) => side.includes(id)));
  return sideOfA !== -1 && sideOfB !== -1 && sideOfA !== sideOfB;
}
