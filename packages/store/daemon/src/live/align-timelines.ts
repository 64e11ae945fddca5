/**
 * Merges the slot timelines of several replicas: puts all times on one clock, so that no step precedes its cause.
 *
 * A timeline holds the times at which one replica saw each log slot reach each stage: arrived, proposed, accepted,
 * durable, chosen, applied. A step is one such event, such as "replica 2 accepted slot 7 at time t". The replicas'
 * clocks differ, so the raw times could show a follower accepting a value before the leader proposed it. Used by GET
 * /v1/slots.
 */
import type { SlotStage } from '@kvd/log-core';
import { type ReportedStep, StepOrder } from '@kvd/store-service/order';
import { yieldToOtherStreams } from '../flow-control/stream-scheduler.js';
import type { SlotTimesReport } from './slot-times-collector.js';
import { STAGES } from './slot-times.js';

interface SlotQuery {
  readonly slot: number;
  /** The slot's ballot (Raft: term) as `counter.replica`, or null if unknown. */
  readonly ballot: string | null;
}

/** The times, in ms, at which one slot reached each stage on one replica. Null for a stage without a record. */
type Row = Record<SlotStage, number | null>;

/** One replica's report, copied so that its times can be changed. Both arrays have one element for each slot. */
interface ReplicaTimeline {
  readonly id: number;
  /** Null if the replica did not respond. A row is null if the replica has no record of that slot. */
  readonly times: (Row | null)[] | null;
  /** The ids of the replicas whose votes this replica, as leader, had counted when the slot was chosen. */
  readonly votes: SlotTimesReport['votes'];
}

interface StageStep extends ReportedStep {
  readonly type: SlotStage;
  readonly replica: number;
  /** The position of the step's slot in the `slots` argument of alignTimelines(). */
  readonly slotIndex: number;
}

/** The number of steps ordered per iteration of the event loop. */
const BATCH_STEPS = 1_000;

/**
 * The stage that precedes each stage on the same replica. This order holds even if the replica's clock was set back in
 * between.
 */
const PREVIOUS_STAGE: Readonly<Record<SlotStage, SlotStage>> = {
  arrived: 'arrived',
  proposed: 'arrived',
  accepted: 'proposed',
  durable: 'accepted',
  chosen: 'accepted',
  applied: 'chosen',
};

/** Returns a copy of `reports` with corrected times. Each report holds one replica's times, in the order of `slots`. */
export async function alignTimelines(
  slots: readonly SlotQuery[],
  reports: readonly SlotTimesReport[],
): Promise<SlotTimesReport[]> {
  const timelines = reports.map(
    ({ times, ...rest }): ReplicaTimeline => ({
      ...rest,
      times: times?.map((row) => row && { ...row }) ?? null,
    }),
  );
  const leaderBySlotIndex = slots.map(({ ballot }, slotIndex) => leaderOf(ballot, timelines, slotIndex));
  leaderBySlotIndex.forEach((leader, slotIndex) => dropStepsWithoutCause(timelines, leader, slotIndex));
  const steps = timelines.flatMap((timeline) =>
    slots
      .flatMap(({ slot }, slotIndex) => stepsOf(timeline, slot, leaderBySlotIndex[slotIndex] ?? 0, slotIndex))
      .sort(byTime),
  );
  const rowsByReplica = new Map(timelines.map(({ id, times }) => [id, times]));
  // StepOrder emits each step after its causes, with a corrected time. It takes the current time only to give up
  // waiting for a missing cause. Here all steps are added at time 0 and taken at Infinity, so that none waits.
  const order = new StepOrder<StageStep>();
  for (let batchStart = 0; batchStart < steps.length; batchStart += BATCH_STEPS) {
    order.add(steps.slice(batchStart, batchStart + BATCH_STEPS), 0);
    await yieldToOtherStreams();
  }
  while (!order.isEmpty) {
    for (const { replica, slotIndex, type, at } of order.take(Number.POSITIVE_INFINITY, BATCH_STEPS)) {
      const row = rowsByReplica.get(replica)?.[slotIndex];
      if (row) row[type] = at;
    }
    await yieldToOtherStreams();
  }
  return timelines;
}

/** Returns the replica that proposed the slot's value, or 0 if no replica has a record of that. */
function leaderOf(ballot: string | null, timelines: readonly ReplicaTimeline[], slotIndex: number): number {
  if (ballot !== null) return Number(ballot.split('.')[1]);
  const proposals = timelines.flatMap(({ id, times }) => {
    const at = times?.[slotIndex]?.proposed;
    return typeof at === 'number' ? [{ id, at }] : [];
  });
  return proposals.sort(byTime)[0]?.id ?? 0;
}

/**
 * Replicas do not respond at the same moment, so one may report steps whose causes another had not yet recorded.
 * Removes such steps.
 */
function dropStepsWithoutCause(
  timelines: readonly ReplicaTimeline[],
  leader: number,
  slotIndex: number,
): void {
  const rowOf = (id: number): Row | null =>
    timelines.find((timeline) => timeline.id === id)?.times?.[slotIndex] ?? null;
  const leaderRow = rowOf(leader);
  // The leader has restarted, so its record is incomplete.
  if (leaderRow === null || leaderRow.proposed === null) return;
  const votes = timelines.find(({ id }) => id === leader)?.votes[slotIndex] ?? [];
  const hasUndurableVote = votes
    .map(rowOf)
    .some((voter) => voter !== null && voter.accepted !== null && voter.durable === null);
  // A voter's report was taken before its vote was on disk, so the leader's `chosen` has no reported cause.
  if (hasUndurableVote) leaderRow.chosen = null;
  if (leaderRow.chosen !== null) return;
  // If the leader has not seen the slot chosen, no replica may show it as chosen or applied.
  for (const { times } of timelines) {
    const replicaRow = times?.[slotIndex];
    if (replicaRow) Object.assign(replicaRow, { chosen: null, applied: null });
  }
}

/** Converts one replica's row for one slot into the steps that StepOrder takes. */
function stepsOf(
  { id, times, votes }: ReplicaTimeline,
  slot: number,
  leader: number,
  slotIndex: number,
): StageStep[] {
  const row = times?.[slotIndex];
  if (!row) return [];
  const adjustedTimes: Partial<Row> = {};
  return STAGES.flatMap((type): StageStep[] => {
    const reportedMs = row[type];
    if (reportedMs === null) return [];
    const at = Math.max(reportedMs, adjustedTimes[PREVIOUS_STAGE[type]] ?? 0);
    adjustedTimes[type] = at;
    const step = { type, at, replica: id, slot, slotIndex };
    // An earlier leader's proposal gets no ballot, so that StepOrder does not treat it as the cause of the other
    // replicas' steps. Those replicas last accepted a different proposal.
    if (type === 'proposed' && id !== leader) return [step];
    const countedVotes = type === 'chosen' ? votes[slotIndex] : null;
    // The ballot only links the steps to the leader's proposal, so its counter is a placeholder.
    return [{ ...step, ballot: `0.${leader}`, ...(countedVotes && { votes: countedVotes }) }];
  });
}

function byTime(a: { readonly at: number }, b: { readonly at: number }): number {
  return a.at - b.at;
}
