/** Moves leadership, and finds out where it really is afterwards. */
import { KvdError } from '@kvd/client';
import type { MemberChange, MembersReport } from '@kvd/protocol';
import type { MembersClient } from './members-client.js';
import { progressOf } from './members-goal.js';

/** Each attempt that fails leaves the cluster without a leader for a moment. */
const ATTEMPTS_MAX = 3;

export interface LeaderMove {
  readonly hasMoved: boolean;
  /** Names the replica that leads now. */
  readonly report: MembersReport;
}

/**
 * Replicas retry a failed hand-over while the request has time. It is repeated here when that time has run out, and
 * for replicas of release 0.4.0 and older, which answer before the hand-over and never retry.
 *
 * @param mayRepeat false: no further attempt begins
 * @throws KvdError the leader refuses, or no leader can be asked
 */
export async function moveLeader(
  client: Pick<MembersClient, 'ask' | 'request'>,
  change: MemberChange & { readonly type: 'move-leader' },
  mayRepeat: () => boolean,
): Promise<LeaderMove> {
  const { leader: leaderBefore } = await client.ask();
  for (let attempt = 1; ; attempt += 1) {
    const answer = await client.request({ change, plan: false, force: false }).catch((error: unknown) => {
      if (error instanceof KvdError && error.outcome === 'unknown') return null;
      throw error;
    });
    const report = await client.ask().catch((error: Error) => {
      throw new KvdError('KVD_OUTCOME_UNKNOWN', `it is not known which replica leads now: ${error.message}`);
    });
    const { isDone } = progressOf(change, report, leaderBefore);
    // A leader that has just been elected has not heard from all members yet, so the answer knows them better.
    if (isDone && answer?.leader === report.leader) return { hasMoved: true, report: answer };
    if (isDone) return { hasMoved: true, report: { ...report, message: answer?.message ?? '' } };
    if (attempt === ATTEMPTS_MAX || !mayRepeat()) return { hasMoved: false, report };
  }
}
