/** Leadership transfer: requests it, then verifies which replica actually leads. */
import { KvdError } from '@kvd/client';
import type { MemberChange, MembersReport } from '@kvd/store-protocol';
import type { MembersClient } from './members-client.js';
import { waitForChange } from '@kvd/protocol';

/** Each attempt that fails leaves the cluster without a leader for a moment. */
const ATTEMPTS_MAX = 3;

export interface LeaderMove {
  readonly hasMoved: boolean;
  /** Names the replica that leads now. */
  readonly report: MembersReport;
}

/**
 * Replicas retry a failed leadership transfer until the request times out. This function then sends the request again.
 *
 * @param mayRetry if it returns false, no further attempt starts
 * @throws KvdError if the leader rejects the request, or no leader is reachable
 */
export async function moveLeader(
  client: Pick<MembersClient, 'list' | 'request'>,
  change: MemberChange & { readonly type: 'move-leader' },
  mayRetry: () => boolean,
): Promise<LeaderMove> {
  const { leader: leaderBefore } = await client.list();
  const responses: (MembersReport | null)[] = [];
  const attempt = async (): Promise<MembersReport> => {
    const response = await client.request({ change, plan: false, force: false }).catch((error: unknown) => {
      if (error instanceof KvdError && error.outcome === 'unknown') return null;
      throw error;
    });
    responses.push(response);
    return client.list().catch((error: Error) => {
      throw new KvdError('KVD_OUTCOME_UNKNOWN', `the current leader is unknown: ${error.message}`);
    });
  };
  const { isDone, report } = await waitForChange(await attempt(), {
    change,
    leaderBefore,
    nextReport: async () => (responses.length < ATTEMPTS_MAX && mayRetry() ? attempt() : null),
  });
  if (!isDone) return { hasMoved: false, report };
  // A leader that has just been elected has not heard from all members yet, so the response to the transfer is more
  // complete.
  const response = responses.at(-1);
  if (response?.leader === report.leader) return { hasMoved: true, report: response };
  return { hasMoved: true, report: { ...report, message: response?.message ?? '' } };
}
