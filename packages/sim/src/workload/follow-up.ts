/**
 * What a user may do right after an answer: look at what the same replica has now, or watch from now on. After a
 * compaction, ask for what is gone.
 */
import {
  type GetRequest,
  type HistoryRequest,
  peekCommand,
  type Request,
  type Revision,
  type ScanRequest,
} from '@kvd/protocol';
import type { Random } from '../run/random.js';
import { bytes, EVERYTHING_THERE_IS, keyAt } from './keys.js';
import { scanOf } from './requests.js';

export type FollowUp =
  /** A read of what a replica has itself. */
  | { readonly type: 'look'; readonly request: GetRequest | HistoryRequest | ScanRequest }
  /** `fromRevision` 0: now. */
  | { readonly type: 'watch'; readonly fromRevision: Revision };

/** Share of the answers that are followed up, besides all compactions. */
const SHARE = 0.25;

/** Null: nothing follows. `compactRevision`: the history up to there is gone. */
export function drawFollowUp(
  random: Random,
  answered: Request,
  timeoutMs: number,
  compactRevision: Revision,
): FollowUp | null {
  const isCompaction = answered.type === 'mutate' && peekCommand(answered.command).type === 'compact';
  if (!isCompaction && !random.chance(SHARE)) return null;
  const revision = isCompaction ? Math.max(0, compactRevision - random.integer(0, 2)) : 0;
  if (random.chance(0.4)) return { type: 'watch', fromRevision: revision };
  const scan = scanOf(EVERYTHING_THERE_IS, revision, timeoutMs, { consistency: 'stale' });
  const request = random.pick([
    { ...scan, type: 'get', key: bytes(keyAt(0)) },
    scan,
    { ...scan, type: 'history', start: { revision, index: 0 } },
  ]);
  return { type: 'look', request };
}
