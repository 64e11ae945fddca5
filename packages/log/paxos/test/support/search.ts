/**
 * A breadth-first search of a Model. It visits every state within the bounds once, so the first violation that it finds
 * has a shortest trace. It returns the number of states and the trace that leads to the violation.
 */
import type { Slot } from '../../src/types.js';
import type { Model, State, Step } from './small-scope.js';

export interface Verdict {
  readonly states: number;
  readonly transitions: number;
  /** Null if no slot has two values. */
  readonly violation: string | null;
  /** The steps that lead to the violation. */
  readonly trace: readonly string[];
}

export function search(model: Model, statesMax: number): Verdict {
  const states = new StateSet();
  const parents: number[] = [-1];
  states.add(model.initial);
  let transitions = 0;
  for (let index = 0; index < states.size; index++) {
    for (const step of model.steps(states.at(index))) {
      transitions += 1;
      const isNew = states.add(model.canonical(step.state));
      const violation = isNew || step.learned.length > 0 ? judge(model, step) : null;
      if (violation !== null) {
        return {
          states: parents.length,
          transitions,
          violation,
          trace: [...traceTo(model, states, parents, index, step), violation],
        };
      }
      if (!isNew) continue;
      parents.push(index);
      if (states.size > statesMax) throw new Error(`more than ${statesMax} states`);
    }
  }
  return { states: states.size, transitions, violation: null, trace: [] };
}

/** The integers that encode a state: its three records, and its context (`contextOf()`). */
const WIDTH = 4;

/**
 * The canonical states in the order of their discovery. There are hundreds of thousands of them, so they are kept in a
 * typed array, which the garbage collector does not scan, and indexed by a hash table with linear probing.
 */
class StateSet {
  size = 0;
  private rows = new Int32Array(1024 * WIDTH);
  /** Each bucket holds the index of a state plus one, or 0 if it is free. At most half of them are in use. */
  private buckets = new Int32Array(2 * 1024);

  /** Returns true if the state is new. */
  add(state: State): boolean {
    const { records } = state;
    const context = contextOf(state);
    const bucket = this.bucketOf(records[0], records[1], records[2], context);
    if (this.buckets[bucket] !== 0) return false;
    for (let i = 0; i < 3; i++) this.rows[this.size * WIDTH + i] = records[i] as number;
    this.rows[this.size * WIDTH + 3] = context;
    this.size += 1;
    this.buckets[bucket] = this.size;
    if (this.size * WIDTH === this.rows.length) this.grow();
    return true;
  }

  at(index: number): State {
    const context = this.cell(index, 3);
    return {
      records: [this.cell(index, 0), this.cell(index, 1), this.cell(index, 2)],
      sent: context >> 6,
      crashes: (context >> 3) & 7,
      wipes: context & 7,
    };
  }

  private cell(index: number, column: number): number {
    return this.rows[index * WIDTH + column] as number;
  }

  /** The bucket that holds this state, or else the free bucket where it belongs. */
  private bucketOf(a: number, b: number, c: number, context: number): number {
    const mask = this.buckets.length - 1;
    for (let bucket = mix(mix(mix(mix(0, a), b), c), context) & mask; ; bucket = (bucket + 1) & mask) {
      const index = (this.buckets[bucket] as number) - 1;
      if (index < 0) return bucket;
      const hasRecords = this.cell(index, 0) === a && this.cell(index, 1) === b && this.cell(index, 2) === c;
      if (hasRecords && this.cell(index, 3) === context) return bucket;
    }
  }

  private grow(): void {
    const rows = new Int32Array(this.rows.length * 2);
    rows.set(this.rows);
    this.rows = rows;
    this.buckets = new Int32Array(this.buckets.length * 2);
    for (let i = 0; i < this.size; i++)
      this.buckets[this.bucketOf(this.cell(i, 0), this.cell(i, 1), this.cell(i, 2), this.cell(i, 3))] = i + 1;
  }
}

function contextOf({ sent, crashes, wipes }: State): number {
  if (sent >= 1 << 25 || crashes > 7 || wipes > 7)
    throw new Error('the state does not fit into its encoding');
  return (sent << 6) | (crashes << 3) | wipes;
}

/** One round of a multiplicative hash. */
function mix(hash: number, value: number): number {
  const product = Math.imul(hash ^ value, 0x9e3779b1);
  return product ^ (product >>> 15);
}

/** Checks for a violation: two values chosen in a slot, or a learned value that is not chosen. */
function judge(model: Model, step: Step): string | null {
  const chosen = model.chosen(step.state);
  if (chosen.length < 2 && step.learned.length === 0) return null;
  const values = new Map<Slot, string>();
  for (const { slot, value } of chosen) {
    const other = values.get(slot) ?? value;
    if (other !== value) return `slot ${slot}: ${[other, value].sort().join(' and ')} chosen`;
    values.set(slot, value);
  }
  for (const { slot, value } of step.learned) {
    if (values.get(slot) !== value)
      return `slot ${slot}: ${value} taken for chosen, ${values.get(slot) ?? 'nothing'} chosen`;
  }
  return null;
}

/** Replays the steps, with the acceptors in their original order. */
function traceTo(
  model: Model,
  states: StateSet,
  parents: readonly number[],
  index: number,
  last: Step,
): string[] {
  const path: State[] = [last.state];
  for (let at = index; at > 0; at = parents[at] as number) path.unshift(states.at(at));
  const labels: string[] = [];
  let state = model.initial;
  for (const next of path) {
    const key = model.keyOf(next);
    const step = model
      .steps(state)
      .find((one) => model.keyOf(one.state) === key && (next !== last.state || one.action === last.action));
    if (!step) throw new Error('the trace cannot be played again');
    labels.push(step.actor < 0 ? step.action : `acceptor ${step.actor + 1} ${step.action}`);
    state = step.state;
  }
  return labels;
}
