/**
 * Reconstructs the path of one request through the replicas: selects the steps that belong to it and puts them in
 * order.
 *
 * A step is a protocol event that a replica reports (step.ts). A request has a name that identifies it in steps, and
 * gets a new name (`as`) when it is forwarded to the leader.
 */
import type { Step } from './step.js';

export interface TracedStep {
  readonly step: Step;
  /** The replica that sends, or 0 for the client. */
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
  // A step that is reported very late may link in further steps, so repeat until nothing is added.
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

function endpointsOf(step: Step, leader: number, ids: readonly number[]): Omit<TracedStep, 'step'> {
  const { type, replica = 0, from, to = 0 } = step;
  const others = ids.filter((id) => id !== replica);
  if (type === 'received' && from === 'client') return { from: 0, to: [replica] };
  if (type === 'forwarded') return { from: replica, to: [to] };
  if (type === 'proposed' || (type === 'read' && step.phase === 'asked'))
    return { from: replica, to: others };
  if (type === 'durable' && replica !== leader && leader !== 0) return { from: replica, to: [leader] };
  if (type !== 'answered') return { from: replica, to: [] };
  // The name of a request forwarded by another replica begins with that replica's id.
  const origin = Number(step.request?.split(':')[0]);
  return { from: replica, to: [origin === replica ? 0 : origin] };
}

/**
 * True if every replica that received the request has responded, and each of `members` has the change on disk. Replicas
 * report their steps at different times.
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
