/**
 * The happens-before relation between the steps of a live trace. A step (step.ts) is an event that a replica reports to
 * the console, such as "slot 17 was applied". step-order.ts uses the relation to merge the replicas' traces.
 *
 * Causes and effects are matched by strings, called names. `namesOf()` returns the names that a step provides, and
 * `causesOf()` the names that it waits for. For example, the leader's `chosen` step provides `chosen 17`, and every
 * replica's `applied` step for slot 17 waits for that name.
 */

/** The fields of a step (LIVE.md) that matter here. */
export interface ReportedStep {
  readonly type: string;
  /** Time in ms by the clock of the replica. */
  readonly at: number;
  readonly replica?: number;
  readonly slot?: number;
  readonly ballot?: string;
  readonly request?: string;
  /** The requests in a batch. */
  readonly requests?: readonly string[];
  /** The leader's name for a forwarded request. */
  readonly as?: string;
  /** In a `received` step, the id of the replica that forwarded the request, or else `client` or `self`. */
  readonly from?: number | string;
  /** The replica that a request was forwarded to, or that a promise was sent to. */
  readonly to?: number;
  /** The other replicas whose acceptances (`chosen`) or promises (`leading`) the leader counted. */
  readonly votes?: readonly number[];
  readonly error?: string | null;
}

/** Identifies a forwarded request, or a step that causes another. */
export type StepName = string;

/** Errors with which a replica may give up on a forwarded request without a response from the leader. */
const ABANDONED_CODES: ReadonlySet<unknown> = new Set([
  'KVD_TIMEOUT',
  'KVD_OUTCOME_UNKNOWN',
  'KVD_UNAVAILABLE',
]);

/**
 * The names of a step.
 * @param decided true if the step is the first on any replica to establish that a slot is chosen
 */
export function namesOf(step: ReportedStep, decided: boolean): StepName[] {
  const { type, replica, slot, ballot, request, as } = step;
  switch (type) {
    case 'forwarded':
      return [`passed on ${as}`];
    case 'answered':
      return [`answered ${request}`];
    case 'proposed':
      return [`proposed ${slot} ${ballot}`, proposalOf(step)];
    case 'durable':
      return [`durable ${slot} ${ballot} ${replica}`];
    case 'chosen':
      return decided ? [`chosen ${slot}`] : [];
    case 'preparing':
      return [`preparing ${ballot}`];
    case 'promised':
      return [`promised ${ballot} ${replica}`];
    default:
      return [];
  }
}

/**
 * The names of the steps on other replicas that happened before this one. Those on its own replica were reported before
 * it anyway.
 *
 * @param forwardedAs the leader's name for the request that is answered, or undefined if it was not forwarded
 */
export function causesOf(step: ReportedStep, decided: boolean, forwardedAs: string | undefined): StepName[] {
  const { type, replica, slot, ballot = '', request, from, to, votes = [], error } = step;
  switch (type) {
    case 'received':
      return typeof from === 'number' ? [`passed on ${request}`] : [];
    case 'answered':
      return forwardedAs === undefined || ABANDONED_CODES.has(error) ? [] : [`answered ${forwardedAs}`];
    case 'accepted':
      return isBallotOf(ballot, replica) ? [] : [`proposed ${slot} ${ballot}`];
    case 'chosen':
      return decided ? votes.map((id) => `durable ${slot} ${ballot} ${id}`) : [`chosen ${slot}`];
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

/** A name for "this replica proposed in this slot" that omits the ballot. */
export function proposalOf({ slot, replica }: ReportedStep): StepName {
  return `proposed ${slot} by ${replica}`;
}

/** True if the ballot belongs to the replica. Ballots are written `counter.replica`: `4.2` belongs to replica 2. */
function isBallotOf(ballot: string, replica: number | undefined): boolean {
  return ballot.endsWith(`.${replica}`);
}
