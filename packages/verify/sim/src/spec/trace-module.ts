/** Writes a recorded run as the TLA+ module TraceData, which spec/Trace.tla checks. */
import { createHash } from 'node:crypto';
import type { Ballot, Configuration, Identity, Slot, Value } from '@kvd/paxos';
import type { RecordedRun } from './record-run.js';
import { type Argument, isBallot, isValue, type Step } from './step.js';

/** TLC's integers have 32 bits. Only a planted bug produces a larger one. */
const INTEGER_MAX = 2 ** 31 - 1;
/** Messages are dropped at most once in this many steps. */
const LOSS_INTERVAL_STEPS = 100;
/** The messages of a slot that each action needs. The slot, or a list of slots, is its second argument. */
const NEEDED_MESSAGES: Readonly<Record<string, readonly string[]>> = {
  ProposeNew: ['accept'],
  ProposeFilling: ['accept'],
  ProposeMembers: ['accept'],
  OnAccept: ['accept', 'accepted'],
  SentAccepted: ['accepted'],
  LearnFromVotes: ['accept', 'accepted'],
};

export class TraceModule {
  /** The steps of the module. The one at index 0 has position 1. */
  readonly steps: readonly Step[];
  readonly text: string;
  /** The incarnations of each replica, in the order in which they compare in ballots. */
  private readonly incarnations = new Map<number, string[]>();
  private readonly ballots = new Set<number>();
  /** The TLA+ expression and the number of each value, by its contents. */
  private readonly values = new Map<string, { readonly number: number; readonly text: string }>();
  private lastSlot: Slot = 1;

  constructor({ outcome: { plan }, steps }: RecordedRun) {
    this.steps = withLostMessages(steps);
    const nodes = [...new Map(steps.map(({ node }) => [node.incarnation, node])).values()];
    for (const { replicaId, incarnation } of nodes)
      this.incarnations.set(replicaId, [...(this.incarnations.get(replicaId) ?? []), incarnation].sort());
    for (const { action, args } of steps)
      if (action in NEEDED_MESSAGES) this.lastSlot = Math.max(this.lastSlot, ...[args[1] as Slot].flat());
    // Only the last page of a promise may reach the last slot.
    this.lastSlot += 1;
    const stepTexts = this.steps.map((step) => this.textOfStep(step));
    const witnesses = nodes.filter(({ replicaId }) => plan.witnesses.includes(replicaId));
    this.text = [
      '---- MODULE TraceData ----',
      'EXTENDS Integers',
      `TraceNodes == ${this.setOf(nodes)}`,
      `TraceWitnessNodes == ${this.setOf(witnesses)}`,
      `TraceInitialReplicas == 1 .. ${plan.replicas}`,
      `TraceBallots == {${[...this.ballots].filter((ballot) => ballot > 0).join()}}`,
      `TraceAlpha == ${plan.alpha}`,
      `TraceLastSlot == ${this.lastSlot}`,
      `Values == <<\n${[...this.values.values()].map(({ text }) => text).join(',\n')}>>`,
      `Steps == <<\n${stepTexts.join(',\n')}>>`,
      '====',
    ].join('\n');
  }

  private textOfStep({ action, node, args }: Step): string {
    return this.textOf([action, this.numberOfNode(node), ...args]);
  }

  private textOf(argument: Argument): string {
    if (typeof argument === 'string') return `"${argument}"`;
    if (typeof argument === 'number')
      return String(argument === Infinity ? this.lastSlot : Math.min(argument, INTEGER_MAX));
    if (isBallot(argument)) return String(this.numberOfBallot(argument));
    if (isValue(argument)) return String(this.numberOfValue(argument));
    return `<<${argument.map((each) => this.textOf(each)).join()}>>`;
  }

  /** See Quorums.tla. */
  private numberOfNode({ replicaId, incarnation }: Identity): number {
    return 100 * replicaId + (this.incarnations.get(replicaId) ?? []).indexOf(incarnation) + 1;
  }

  /** A ballot with the counter 0 is below every ballot of a proposer, like no ballot. */
  private numberOfBallot(ballot: Ballot): number {
    const number = ballot.counter === 0 ? 0 : 10_000 * ballot.counter + this.numberOfNode(ballot);
    this.ballots.add(number);
    return number;
  }

  private numberOfValue(value: Value): number {
    const key =
      value.type === 'batch' ? createHash('sha256').update(value.bytes).digest('hex') : canonicalJson(value);
    const number = this.values.get(key)?.number ?? this.values.size + 1;
    if (number > this.values.size) this.values.set(key, { number, text: this.textOfValue(value, number) });
    return number;
  }

  private textOfValue(value: Value, id: number): string {
    if (value.type === 'noop') return '[type |-> "no-op"]';
    if (value.type === 'batch') return `[type |-> "batch", id |-> ${id}]`;
    return `[type |-> "configuration", id |-> ${id}, ${this.fieldsOf(value.configuration)}]`;
  }

  private fieldsOf({ members, acceptQuorum, replaces }: Configuration): string {
    const voters = this.setOf(members.filter(({ role }) => role !== 'learner'));
    const witnesses = this.setOf(
      members.filter(({ role, promoteTo }) => [role, promoteTo].includes('witness')),
    );
    return `voters |-> ${voters}, witnesses |-> ${witnesses}, acceptQuorum |-> ${acceptQuorum}, replaces |-> ${replaces}`;
  }

  private setOf(nodes: readonly Identity[]): string {
    return `{${nodes.map((node) => this.numberOfNode(node)).join()}}`;
  }
}

/** A configuration that was decoded has its fields in another order. */
function canonicalJson(value: Value): string {
  return JSON.stringify(value, (_, field: unknown) =>
    typeof field === 'object' && field !== null && !Array.isArray(field)
      ? Object.fromEntries(Object.entries(field).sort(([a], [b]) => (a < b ? -1 : 1)))
      : field,
  );
}

/** Adds steps in which the network loses the messages of the slots that no later step refers to. */
function withLostMessages(steps: readonly Step[]): Step[] {
  const lastUses = new Map<string, number>();
  for (const [index, { action, args }] of steps.entries())
    for (const type of NEEDED_MESSAGES[action] ?? [])
      for (const slot of [args[1] as Slot].flat()) lastUses.set(`${type} ${slot}`, index);
  const losses = new Map<number, Map<string, Slot[]>>();
  for (const [key, index] of lastUses) {
    const [type = '', slot] = key.split(' ');
    const before = (Math.floor(index / LOSS_INTERVAL_STEPS) + 1) * LOSS_INTERVAL_STEPS;
    const slotsByType = losses.get(before) ?? new Map<string, Slot[]>();
    losses.set(before, slotsByType.set(type, [...(slotsByType.get(type) ?? []), Number(slot)]));
  }
  return steps.flatMap((step, index) => [
    ...[...(losses.get(index) ?? [])].map((args) => ({ ...step, action: 'LoseMessages', args })),
    step,
  ]);
}
