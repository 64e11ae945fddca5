/** Builds the leader's response to the request `erasures`: a page of the erasure table, and the members' progress. */
import {
  ERASURES_PAGE_MAX,
  type ErasuresPage,
  type ErasuresRequest,
  type PurgeProgress,
} from '@kvd/store-protocol';
import type { ErasureState } from '../ports.js';

export function erasuresPage(
  table: ErasureState,
  { after, limit }: ErasuresRequest,
  members: readonly PurgeProgress[],
): ErasuresPage {
  const erasures = table.list(after, Math.min(limit || ERASURES_PAGE_MAX, ERASURES_PAGE_MAX));
  const lastListed = erasures.at(-1)?.id ?? table.lastId;
  return {
    erasures,
    next: lastListed < table.lastId ? lastListed : null,
    members,
  };
}
