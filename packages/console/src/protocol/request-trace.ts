/**
 * Reconstructs the path of one client request through the replicas, for the console to replay. The input is all steps
 * (protocol events, see step.ts) that the replicas reported. The output is the steps of that request, in time order,
 * each with the arrow to draw.
 *
 * Steps refer to a request by an id, called its name. A `forwarded` step gives the request a second name (`as`), which
 * the leader uses. The leader's `proposed` step ties that name to a log slot, and all steps of that slot count too.
 */
import type { Step } from './step.js';

export interface TracedStep {
  readonly step: Step;
  /** The sender and, in `to`, the receivers of the step's arrow. 0 is the client. An empty `to` means no arrow. */
  readonly from: number;
  readonly to: readonly number[];
}

/** The kinds of requests that change keys, and those that read them. */
const CHANGES = new Set(['put', 'delete', 'delete-range', 'txn', 'add']);
const READS = new Set(['get', 'scan']);

/** True if this step starts a client request that is worth following. */
export function startsClientRequest({ type, from, kind = '' }: Step): boolean {
  return type === 'received' && from === 'client' && (CHANGES.has(kind) || READS.has(kind));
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
  const names = new Set([request]);
  const slots = new Set<number>();
  // Collect the request's names and slots. Steps can be out of order, so repeat until a pass adds nothing.
  for (let size = -1; size !== names.size + slots.size; ) {
    size = names.size + slots.size;
    for (const step of steps) {
      if (step.type === 'forwarded' && names.has(step.request ?? '') && step.as !== undefined)
        names.add(step.as);
      if (
        step.type === 'proposed' &&
        step.requests?.some((name) => names.has(name)) &&
        step.slot !== undefined
      )
        slots.add(step.slot);
    }
  }
  const requestSteps = steps.filter(
    ({ request: name, slot }) =>
      (name !== undefined && names.has(name)) || (slot !== undefined && slots.has(slot)),
  );
  const ids = [...new Set([...members, ...requestSteps.map(({ replica = 0 }) => replica)])].sort(
    (a, b) => a - b,
  );
  const leader = requestSteps.find(({ type }) => type === 'proposed' || type === 'read')?.replica ?? 0;
  return requestSteps
    .sort((a, b) => a.at - b.at)
    .map((step) => ({ step, ...endpointsOf(step, leader, ids) }));
}

/** Infers the message that a step implies. A read in phase `asked` is the leader asking a quorum to confirm it. */
function endpointsOf(step: Step, leader: number, ids: readonly number[]): Omit<TracedStep, 'step'> {
  const { type, replica = 0, from, to = 0 } = step;
  const others = ids.filter((id) => id !== replica);
  if (type === 'received' && from === 'client') return { from: 0, to: [replica] };
  if (type === 'forwarded') return { from: replica, to: [to] };
  if (type === 'proposed' || (type === 'read' && step.phase === 'asked'))
    return { from: replica, to: others };
  if (type === 'durable' && replica !== leader && leader !== 0) return { from: replica, to: [leader] };
  if (type !== 'answered') return { from: replica, to: [] };
  // A request's name begins with the id of the replica that it came from. If that is the responding replica itself, the
  // response goes to the client.
  const origin = Number(step.request?.split(':')[0]);
  return { from: replica, to: [origin === replica ? 0 : origin] };
}

/**
 * True if no more steps are expected: every replica that received the request has responded and, for a write, each of
 * `members` has stored and applied it.
 */
export function isTraceComplete(tracedSteps: readonly TracedStep[], members: readonly number[]): boolean {
  const requestNames = (type: string, field: 'request' | 'as'): string[] =>
    tracedSteps.flatMap(({ step }) => (step.type === type && step[field] !== undefined ? [step[field]] : []));
  const responded = new Set(requestNames('answered', 'request'));
  const received = [...requestNames('received', 'request'), ...requestNames('forwarded', 'as')];
  const isChange = tracedSteps.some(({ step }) => step.type === 'proposed');
  const has = (id: number, type: string): boolean =>
    tracedSteps.some(({ step }) => step.type === type && step.replica === id);
  const isResponded = received.length > 0 && received.every((name) => responded.has(name));
  return isResponded && (!isChange || members.every((id) => has(id, 'durable') && has(id, 'applied')));
}
