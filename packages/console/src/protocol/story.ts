/**
 * The way of one request through the replicas. Picks the steps that belong to it, and puts them in an order that
 * makes sense.
 */
import type { Step } from './step.js';

export interface Scene {
  readonly step: Step;
  /** The replica that sends, or 0 for the client. */
  readonly from: number;
  readonly to: readonly number[];
}

/** The kinds of requests that change keys, and those that read them. */
const CHANGES = new Set(['put', 'delete', 'delete-range', 'txn', 'add']);
const READS = new Set(['get', 'scan']);

/** True if a client's request begins here that is worth following. */
export function begins({ type, from, kind = '' }: Step): boolean {
  return type === 'received' && from === 'client' && (CHANGES.has(kind) || READS.has(kind));
}

/**
 * The steps of `request` among all that were seen, whose times are on one clock. `members` are asked also when they say
 * nothing.
 */
export function storyOf(steps: readonly Step[], request: string, members: readonly number[] = []): Scene[] {
  const names = new Set([request]);
  const slots = new Set<number>();
  // A step that is told very late may connect more steps, so this repeats until nothing is added.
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
  const own = steps.filter(
    ({ request: name, slot }) =>
      (name !== undefined && names.has(name)) || (slot !== undefined && slots.has(slot)),
  );
  const ids = [...new Set([...members, ...own.map(({ replica = 0 }) => replica)])].sort((a, b) => a - b);
  const leader = own.find(({ type }) => type === 'proposed' || type === 'read')?.replica ?? 0;
  return own.sort((a, b) => a.at - b.at).map((step) => ({ step, ...partiesOf(step, leader, ids) }));
}

function partiesOf(step: Step, leader: number, ids: readonly number[]): Omit<Scene, 'step'> {
  const { type, replica = 0, from, to = 0 } = step;
  const others = ids.filter((id) => id !== replica);
  if (type === 'received' && from === 'client') return { from: 0, to: [replica] };
  if (type === 'forwarded') return { from: replica, to: [to] };
  if (type === 'proposed' || (type === 'read' && step.phase === 'asked'))
    return { from: replica, to: others };
  if (type === 'durable' && replica !== leader && leader !== 0) return { from: replica, to: [leader] };
  if (type !== 'answered') return { from: replica, to: [] };
  // The name of a request that came from another replica begins with that one's number.
  const asker = Number(step.request?.split(':')[0]);
  return { from: replica, to: [asker === replica ? 0 : asker] };
}

/**
 * True if every replica that was asked has answered, and each of `members` has the change on disk. Replicas tell
 * their steps at different times.
 */
export function isOver(scenes: readonly Scene[], members: readonly number[]): boolean {
  const named = (type: string, field: 'request' | 'as'): string[] =>
    scenes.flatMap(({ step }) => (step.type === type && step[field] !== undefined ? [step[field]] : []));
  const answered = new Set(named('answered', 'request'));
  const asked = [...named('received', 'request'), ...named('forwarded', 'as')];
  const isChange = scenes.some(({ step }) => step.type === 'proposed');
  const has = (id: number, type: string): boolean =>
    scenes.some(({ step }) => step.type === type && step.replica === id);
  const isAnswered = asked.length > 0 && asked.every((name) => answered.has(name));
  return isAnswered && (!isChange || members.every((id) => has(id, 'durable') && has(id, 'applied')));
}
