/** How far the revisions of a restored or recovered cluster are above those of its state, unless the operator says so. */
import { awaitCreationTime } from '@kvd/data-directory';
import { firstPositionAfter, type FormerCluster } from '@kvd/log-core';
import type { Revision } from '@kvd/store-protocol';

/** The step from a state's `revision` to one that no earlier cluster has used (first-position.ts in @kvd/log-core). */
export async function chooseRevisionStep(
  revision: Revision,
  { position = revision, timeMs }: Partial<FormerCluster> & Pick<FormerCluster, 'timeMs'>,
): Promise<number> {
  return firstPositionAfter({ position, timeMs }, await awaitCreationTime(), Math.random()) - revision;
}
