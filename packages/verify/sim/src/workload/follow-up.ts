/**
 * Generates the request that a simulated client sometimes sends immediately after a response: a stale read from the
 * same replica, or a watch from the current revision. This tests that a replica never shows an older state than it has
 * just reported. After a compaction, the follow-up asks for a revision at or just below the compact revision.
 */
import {
  type GetRequest,
  type HistoryRequest,
  peekCommand,
  type Request,
  type Revision,
  type ScanRequest,
} from '@kvd/store-protocol';
import type { Random } from '../run/random.js';
import { bytes, ENTIRE_KEYSPACE, keyAt } from './keys.js';
import { scanOf } from './requests.js';

export type FollowUp =
  /** A stale read of the replica's local state. */
  | { readonly type: 'look'; readonly request: GetRequest | HistoryRequest | ScanRequest }
  /** `fromRevision` 0 means from the current revision. */
  | { readonly type: 'watch'; readonly fromRevision: Revision };

/** The fraction of responses that get a follow-up. Compactions always get one. */
const FOLLOW_UP_PROBABILITY = 0.25;

/** Returns null for no follow-up. `compactRevision` is the revision up to which the history has been compacted. */
export function drawFollowUp(
  random: Random,
  answered: Request,
  timeoutMs: number,
  compactRevision: Revision,
): FollowUp | null {
  const isCompaction = answered.type === 'mutate' && peekCommand(answered.command).type === 'compact';
  if (!isCompaction && !random.chance(FOLLOW_UP_PROBABILITY)) return null;
  const revision = isCompaction ? Math.max(0, compactRevision - random.integer(0, 2)) : 0;
  if (random.chance(0.4)) return { type: 'watch', fromRevision: revision };
  const scan = scanOf(ENTIRE_KEYSPACE, revision, timeoutMs, { consistency: 'stale' });
  const request = random.pick([
    { ...scan, type: 'get', key: bytes(keyAt(0)) },
    scan,
    { ...scan, type: 'history', start: { revision, index: 0 } },
  ]);
  return { type: 'look', request };
}
