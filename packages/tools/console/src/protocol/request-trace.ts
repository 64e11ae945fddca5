/**
 * Reconstructs the path of one client request through the replicas, for the console to replay. The input is all steps
 * (protocol events, see step.ts) that the replicas reported. The output is the steps of that request, in time order,
 * each with the arrow to draw.
 *
 * Steps refer to a request by its id (`request`). A `forwarded` step gives the request a second id (`as`), which the
 * leader uses. The leader's `proposed` step ties that id to a log slot, and all steps of that slot count too. A replica
 * reports `received` when a request arrives, `durable` when a slot is on its disk, and `answered` when it responds.
 */
import type { Step } from './step.js';

export interface TracedStep {
  readonly step: Step;
  /** The sender and, in `to`, the receivers of the step's arrow. 0 is the client. An empty `to` means no arrow. */
  readonly from: number;
  readonly to: readonly number[];
}

/** Stands for the client at either end of an arrow. Replica ids start at 1. */
const CLIENT = 0;
/** The leader's id when no step shows which replica leads. */
const UNKNOWN_LEADER = 0;

/** The kinds of requests that change keys, and those that read them. */
const WRITE_KINDS = new Set(['put', 'delete', 'delete-range', 'txn', 'add']);
const READ_KINDS = new Set(['get', 'scan']);

/** True if this step starts a client request that is worth following. */
export function startsClientRequest({ type, from, kind = '' }: Step): boolean {
  return type === 'received' && from === 'client' && (WRITE_KINDS.has(kind) || READ_KINDS.has(kind));
}

/**
 * Selects the steps of `request` from all observed steps, whose times must be on one clock. `members` are shown as
 * recipients even if they reported no steps.
 */
export function traceRequest(
  steps: readonly Step[],
  request: string,
  members: readonly number[] = [],
): TracedStep[] {
  const { requestIds, slots } = idsAndSlotsOf(request, steps);
  const requestSteps = steps.filter(
    ({ request: requestId, slot }) =>
      (requestId !== undefined && requestIds.has(requestId)) || (slot !== undefined && slots.has(slot)),
  );
  const replicaIds = [...new Set([...members, ...requestSteps.map(({ replica = 0 }) => replica)])].sort(
    (a, b) => a - b,
  );
  const leader =
    requestSteps.find(({ type }) => type === 'proposed' || type === 'read')?.replica ?? UNKNOWN_LEADER;
  return requestSteps
    .sort((a, b) => a.at - b.at)
    .map((step) => ({ step, ...arrowOf(step, leader, replicaIds) }));
}

/** Collects all ids under which the request is known, and the slots in which it was proposed. */
function idsAndSlotsOf(
  request: string,
  steps: readonly Step[],
): { requestIds: Set<string>; slots: Set<number> } {
  const requestIds = new Set([request]);
  const slots = new Set<number>();
  const foundCount = (): number => requestIds.size + slots.size;
  // Steps can be out of order, so repeat until a pass adds nothing.
  let countBeforePass: number;
  do {
    countBeforePass = foundCount();
    for (const { type, request: requestId = '', as: idAtLeader, requests: proposedIds, slot } of steps) {
      if (type === 'forwarded' && idAtLeader !== undefined && requestIds.has(requestId))
        requestIds.add(idAtLeader);
      if (type === 'proposed' && slot !== undefined && proposedIds?.some((id) => requestIds.has(id)))
        slots.add(slot);
    }
  } while (foundCount() > countBeforePass);
  return { requestIds, slots };
}

/** Infers the message that a step implies. A read in phase `asked` is the leader asking a quorum to confirm it. */
function arrowOf(step: Step, leader: number, replicaIds: readonly number[]): Omit<TracedStep, 'step'> {
  const { type, replica = 0, from, to = 0 } = step;
  const others = replicaIds.filter((id) => id !== replica);
  if (type === 'received' && from === 'client') return { from: CLIENT, to: [replica] };
  if (type === 'forwarded') return { from: replica, to: [to] };
  if (type === 'proposed' || (type === 'read' && step.phase === 'asked'))
    return { from: replica, to: others };
  if (type === 'durable' && replica !== leader && leader !== UNKNOWN_LEADER)
    return { from: replica, to: [leader] };
  if (type !== 'answered') return { from: replica, to: [] };
  // A request id begins with the id of the replica that it came from. If that is the responding replica itself, the
  // response goes to the client.
  const origin = Number(step.request?.split(':')[0]);
  return { from: replica, to: [origin === replica ? CLIENT : origin] };
}

/**
 * True if no more steps are expected: every replica that received the request has responded and, for a write, each of
 * `members` has stored and applied it.
 */
export function isTraceComplete(tracedSteps: readonly TracedStep[], members: readonly number[]): boolean {
  const requestIdsOf = (type: string, field: 'request' | 'as'): string[] =>
    tracedSteps.flatMap(({ step }) => (step.type === type && step[field] !== undefined ? [step[field]] : []));
  const responded = new Set(requestIdsOf('answered', 'request'));
  // A forwarded request needs two responses: one under its original id, and one under its id at the leader.
  const received = [...requestIdsOf('received', 'request'), ...requestIdsOf('forwarded', 'as')];
  const isWrite = tracedSteps.some(({ step }) => step.type === 'proposed');
  const hasReported = (id: number, type: string): boolean =>
    tracedSteps.some(({ step }) => step.type === type && step.replica === id);
  const isResponded = received.length > 0 && received.every((requestId) => responded.has(requestId));
  return (
    isResponded &&
    (!isWrite || members.every((id) => hasReported(id, 'durable') && hasReported(id, 'applied')))
  );
}
