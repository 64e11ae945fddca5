/** Merges the slot timelines of several replicas: puts all times on one clock, so that no step precedes its cause. */
import { type SlotStage, StepOrder, type ToldStep } from '@kvd/replica';
import { turnOfLongAnswers } from '../http/turns.js';
import type { Told } from './slot-inquiry.js';
import { STAGES } from './slot-times.js';

interface AskedSlot {
  readonly slot: number;
  /** `counter.replica`, or null if unknown. */
  readonly ballot: string | null;
}

type Row = Record<SlotStage, number | null>;

interface Memory {
  readonly id: number;
  readonly times: (Row | null)[] | null;
  readonly votes: Told['votes'];
}

interface StageStep extends ToldStep {
  readonly type: SlotStage;
  readonly replica: number;
  readonly index: number;
}

/** The number of steps ordered per iteration of the event loop. */
const PIECE = 1_000;

/**
 * The stage that precedes each stage on the same replica. This order holds even if the replica's clock was set back in
 * between.
 */
const BEFORE: Readonly<Record<SlotStage, SlotStage>> = {
  arrived: 'arrived',
  proposed: 'arrived',
  accepted: 'proposed',
  durable: 'accepted',
  chosen: 'accepted',
  applied: 'chosen',
};

/** @param answers each replica's recorded times, in the order of `slots` */
export async function onOneClock(slots: readonly AskedSlot[], answers: readonly Told[]): Promise<Told[]> {
  const memories = answers.map(
    ({ times, ...rest }): Memory => ({ ...rest, times: times?.map((row) => row && { ...row }) ?? null }),
  );
  const leaders = slots.map(({ ballot }, index) => leaderOf(ballot, memories, index));
  leaders.forEach((leader, index) => leaveOutNews(memories, leader, index));
  const steps = memories.flatMap((memory) =>
    slots.flatMap(({ slot }, index) => stepsOf(memory, slot, leaders[index] ?? 0, index)).sort(byTime),
  );
  const rows = new Map(memories.map(({ id, times }) => [id, times]));
  const order = new StepOrder<StageStep>();
  for (let from = 0; from < steps.length; from += PIECE) {
    order.add(steps.slice(from, from + PIECE), 0);
    await turnOfLongAnswers();
  }
  while (!order.isEmpty) {
    for (const { replica, index, type, at } of order.take(Number.POSITIVE_INFINITY, PIECE)) {
      const row = rows.get(replica)?.[index];
      if (row) row[type] = at;
    }
    await turnOfLongAnswers();
  }
  return memories;
}

/** Returns the replica that proposed the slot's value, or 0 if no replica has a record of that. */
function leaderOf(ballot: string | null, memories: readonly Memory[], index: number): number {
  if (ballot !== null) return Number(ballot.split('.')[1]);
  const proposals = memories.flatMap(({ id, times }) => {
    const at = times?.[index]?.proposed;
    return typeof at === 'number' ? [{ id, at }] : [];
  });
  return proposals.sort(byTime)[0]?.id ?? 0;
}

/**
 * Replicas do not respond at the same moment, so one may report steps whose causes another had not yet recorded.
 * Removes such steps.
 */
function leaveOutNews(memories: readonly Memory[], leader: number, index: number): void {
  const rowOf = (id: number): Row | null => memories.find((one) => one.id === id)?.times?.[index] ?? null;
  const row = rowOf(leader);
  // The leader has restarted, so its record is incomplete.
  if (row === null || row.proposed === null) return;
  const votes = memories.find(({ id }) => id === leader)?.votes[index] ?? [];
  const isAhead = votes
    .map(rowOf)
    .some((voter) => voter !== null && voter.accepted !== null && voter.durable === null);
  if (isAhead) row.chosen = null;
  if (row.chosen !== null) return;
  for (const { times } of memories) {
    const other = times?.[index];
    if (other) Object.assign(other, { chosen: null, applied: null });
  }
}

function stepsOf({ id, times, votes }: Memory, slot: number, leader: number, index: number): StageStep[] {
  const row = times?.[index];
  if (!row) return [];
  const when: Partial<Row> = {};
  return STAGES.flatMap((type): StageStep[] => {
    const toldMs = row[type];
    if (toldMs === null) return [];
    const at = Math.max(toldMs, when[BEFORE[type]] ?? 0);
    when[type] = at;
    const step = { type, at, replica: id, slot, index };
    // Do not link a proposal of an earlier leader: the others last accepted a different value.
    if (type === 'proposed' && id !== leader) return [step];
    const counted = type === 'chosen' ? votes[index] : null;
    return [{ ...step, ballot: `0.${leader}`, ...(counted && { votes: counted }) }];
  });
}

function byTime(a: { readonly at: number }, b: { readonly at: number }): number {
  return a.at - b.at;
}
