/**
 * Merges the slot timelines of several replicas: puts all times on one clock, so that no step precedes its cause.
 *
 * A timeline holds the times at which one replica saw each slot reach each stage (slot-times.ts). The replicas' clocks
 * differ, so the raw times could show a follower accepting a value before the leader proposed it. Used by GET
 * /v1/slots.
 */
import { type SlotStage, StepOrder, type ReportedStep } from '@kvd/replica';
import { yieldToOtherStreams } from '../flow-control/stream-scheduler.js';
import type { SlotTimesReport } from './slot-times-collector.js';
import { STAGES } from './slot-times.js';

interface SlotQuery {
  readonly slot: number;
  /** The slot's ballot (Raft: term) as `counter.replica`, or null if unknown. */
  readonly ballot: string | null;
}

type Row = Record<SlotStage, number | null>;

interface ReplicaTimeline {
  readonly id: number;
  readonly times: (Row | null)[] | null;
  readonly votes: SlotTimesReport['votes'];
}

interface StageStep extends ReportedStep {
  readonly type: SlotStage;
  readonly replica: number;
  readonly index: number;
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

/** @param reports each replica's recorded times, in the order of `slots` */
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
  const leaders = slots.map(({ ballot }, index) => leaderOf(ballot, timelines, index));
  leaders.forEach((leader, index) => dropStepsWithoutCause(timelines, leader, index));
  const steps = timelines.flatMap((timeline) =>
    slots.flatMap(({ slot }, index) => stepsOf(timeline, slot, leaders[index] ?? 0, index)).sort(byTime),
  );
  const rows = new Map(timelines.map(({ id, times }) => [id, times]));
  const order = new StepOrder<StageStep>();
  for (let from = 0; from < steps.length; from += BATCH_STEPS) {
    order.add(steps.slice(from, from + BATCH_STEPS), 0);
    await yieldToOtherStreams();
  }
  while (!order.isEmpty) {
    for (const { replica, index, type, at } of order.take(Number.POSITIVE_INFINITY, BATCH_STEPS)) {
      const row = rows.get(replica)?.[index];
      if (row) row[type] = at;
    }
    await yieldToOtherStreams();
  }
  return timelines;
}

/** Returns the replica that proposed the slot's value, or 0 if no replica has a record of that. */
function leaderOf(ballot: string | null, timelines: readonly ReplicaTimeline[], index: number): number {
  if (ballot !== null) return Number(ballot.split('.')[1]);
  const proposals = timelines.flatMap(({ id, times }) => {
    const at = times?.[index]?.proposed;
    return typeof at === 'number' ? [{ id, at }] : [];
  });
  return proposals.sort(byTime)[0]?.id ?? 0;
}

/**
 * Replicas do not respond at the same moment, so one may report steps whose causes another had not yet recorded.
 * Removes such steps.
 */
function dropStepsWithoutCause(timelines: readonly ReplicaTimeline[], leader: number, index: number): void {
  const rowOf = (id: number): Row | null => timelines.find((one) => one.id === id)?.times?.[index] ?? null;
  const row = rowOf(leader);
  // The leader has restarted, so its record is incomplete.
  if (row === null || row.proposed === null) return;
  const votes = timelines.find(({ id }) => id === leader)?.votes[index] ?? [];
  const hasUndurableVote = votes
    .map(rowOf)
    .some((voter) => voter !== null && voter.accepted !== null && voter.durable === null);
  if (hasUndurableVote) row.chosen = null;
  if (row.chosen !== null) return;
  for (const { times } of timelines) {
    const other = times?.[index];
    if (other) Object.assign(other, { chosen: null, applied: null });
  }
}

function stepsOf(
  { id, times, votes }: ReplicaTimeline,
  slot: number,
  leader: number,
  index: number,
): StageStep[] {
  const row = times?.[index];
  if (!row) return [];
  const stageTimes: Partial<Row> = {};
  return STAGES.flatMap((type): StageStep[] => {
    const reportedMs = row[type];
    if (reportedMs === null) return [];
    const at = Math.max(reportedMs, stageTimes[PREVIOUS_STAGE[type]] ?? 0);
    stageTimes[type] = at;
    const step = { type, at, replica: id, slot, index };
    // Do not link a proposal of an earlier leader: the others last accepted a different value.
    if (type === 'proposed' && id !== leader) return [step];
    const countedVotes = type === 'chosen' ? votes[index] : null;
    return [{ ...step, ballot: `0.${leader}`, ...(countedVotes && { votes: countedVotes }) }];
  });
}

function byTime(a: { readonly at: number }, b: { readonly at: number }): number {
  return a.at - b.at;
}
