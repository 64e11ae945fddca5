/**
 * The happens-before relation between the steps of a live trace. A step (step.ts) is an event that a replica reports to
 * the console, such as "slot 17 was applied". step-order.ts uses the relation to merge the replicas' traces.
 *
 * Causes and effects are matched by labels (`StepName`). `namesOf()` returns the labels that a step provides, and
 * `causesOf()` the labels that it waits for. For example, the leader's `chosen` step provides `chosen 17`, and every
 * replica's `applied` step for slot 17 waits for that label.
 *
 * A forwarded request has two ids, such as `2:7` on the follower and `2:f31` on the leader. Labels use the leader's.
 */

/** The fields of a step (LIVE.md) that matter here. */
export interface ReportedStep {
  readonly type: string;
  /** Time in ms by the clock of the replica. */
  readonly at: number;
  readonly replica?: number;
  readonly slot?: number;
  readonly ballot?: string;
  /** The id of the request on the replica that reports the step. */
  readonly request?: string;
  /** The ids of the requests in a batch. */
  readonly requests?: readonly string[];
  /** In a `forwarded` step, the id that the request has on the leader. */
  readonly as?: string;
  /** In a `received` step, the id of the replica that forwarded the request, or else `client` or `self`. */
  readonly from?: number | string;
  /** The replica that a request was forwarded to, or that a promise was sent to. */
  readonly to?: number;
  /** The other replicas whose acceptances (`chosen`) or promises (`leading`) the leader counted. */
  readonly votes?: readonly number[];
  readonly error?: string | null;
}

/** The label of a step that causes others, such as `chosen 17`. */
export type StepName = string;

/** Errors with which a replica may give up on a forwarded request without a response from the leader. */
const ABANDONED_CODES: ReadonlySet<unknown> = new Set([
  'KVD_TIMEOUT',
  'KVD_OUTCOME_UNKNOWN',
  'KVD_UNAVAILABLE',
]);

/**
 * The labels that a step provides to its effects.
 * @param isLeaderDecision true for the leader's `chosen` step; false for that of a follower that was notified
 */
export function namesOf(step: ReportedStep, isLeaderDecision: boolean): StepName[] {
  const { type, replica, slot, ballot, request, as: leaderRequestId } = step;
  switch (type) {
    case 'forwarded':
      return [`passed on ${leaderRequestId}`];
    case 'answered':
      return [`answered ${request}`];
    case 'proposed':
      return [`proposed ${slot} ${ballot}`, proposalOf(step)];
    case 'durable':
      return [`durable ${slot} ${ballot} ${replica}`];
    case 'chosen':
      return isLeaderDecision ? [`chosen ${slot}`] : [];
    case 'preparing':
      return [`preparing ${ballot}`];
    case 'promised':
      return [`promised ${ballot} ${replica}`];
    default:
      return [];
  }
}

/**
 * The labels of the steps on other replicas that happened before this one. Those on its own replica were reported
 * before it anyway.
 *
 * @param isLeaderDecision as for namesOf()
 * @param leaderRequestId the id on the leader of the request that is answered, or undefined if it was not forwarded
 */
export function causesOf(
  step: ReportedStep,
  isLeaderDecision: boolean,
  leaderRequestId: string | undefined,
): StepName[] {
  const { type, replica, slot, ballot = '', request, from, to, votes = [], error } = step;
  switch (type) {
    case 'received':
      return typeof from === 'number' ? [`passed on ${request}`] : [];
    case 'answered':
      return leaderRequestId === undefined || ABANDONED_CODES.has(error)
        ? []
        : [`answered ${leaderRequestId}`];
    case 'accepted':
      return isBallotOf(ballot, replica) ? [] : [`proposed ${slot} ${ballot}`];
    case 'chosen':
      return isLeaderDecision ? votes.map((id) => `durable ${slot} ${ballot} ${id}`) : [`chosen ${slot}`];
    case 'applied':
      return [`chosen ${slot}`];
    case 'promised':
      return to === replica ? [] : [`preparing ${ballot}`];
    case 'leading':
      return votes.map((id) => `promised ${ballot} ${id}`);
    default:
      return [];
  }
}

/** A label for "this replica proposed in this slot" that omits the ballot. */
export function proposalOf({ slot, replica }: ReportedStep): StepName {
  return `proposed ${slot} by ${replica}`;
}

/** True if the ballot belongs to the replica. Ballots are written `counter.replica`: `4.2` belongs to replica 2. */
function isBallotOf(ballot: string, replica: number | undefined): boolean {
  return ballot.endsWith(`.${replica}`);
}
