/**
 * Queue timers. Finds the queues with work that no command will trigger: delayed jobs, schedules and waits that are
 * due, finished jobs that expire, and job moves left over because a revision may make only so many.
 * A schedule adds a job at recurring times. The leader calls `nextRound()` periodically (each call is a round) and
 * proposes the work as a command. Nothing here changes the replicated state, so the timers may differ between replicas.
 *
 * Rule: the cost of one round is bounded, and queues with little work never wait for those with a lot.
 * Why: a queue with 100,000 due jobs or a huge schedule must not delay any other queue.
 */
import { QUEUE_TIMERS_PER_COMMAND_MAX } from '@kvd/store-protocol';
import type { DueSchedule, ClockReading, DueQueueWork, ScheduleFilter } from '@kvd/store-service';
import { type KvRecord, valueLengthOf } from '../kv/kv-record.js';
import { hasOnlyV5DelayedJob } from './earlier-versions/delayed-job-v5.js';
import type { QueueIndex, ScheduleEntry } from './queue-index.js';
import { fromKeyString, isQueueName, isScheduleId, keyIn } from './queue-keys.js';
import { remainingJobStarts } from './rate-limit.js';
import { isPlannedAhead } from './schedule-rewind.js';

// Costs are estimates, in units of one job move.

/**
 * A queue whose due work costs at most this much is light, and any other is heavy. Each round serves at most one heavy
 * queue, in round-robin order.
 */
const LIGHT_COST_MAX = 64;
/** The budget for all light queues in a round. */
const ROUND_COST_MAX = 2_048;
/** The budget for one queue's schedules in a round. The first schedule always runs. */
const SCHEDULES_COST_MAX = 1_024;
const SCHEDULE_COST = 8;
/** Running a schedule costs SCHEDULE_COST, plus one unit for this many bytes of its stored definition and job data. */
const BYTES_PER_COST_UNIT = 1_024;
/**
 * A schedule that the leader skips stays due, and is found again by every scan. So for each this many that a scan has
 * skipped, the queue's schedules are left out of one round. That bounds the average cost of a round.
 */
const SKIPPED_SCHEDULES_PER_ROUND = 1_000;

interface ScheduleScan {
  readonly schedules: readonly DueSchedule[];
  readonly cost: number;
  /** The number of due schedules that were examined, but are not included. */
  readonly skipped: number;
}

const NOT_SCANNED: ScheduleScan = { schedules: [], cost: 0, skipped: 0 };

/** Reads the state's keys. `lookup()` returns the whole record. `peek()` is cheaper, but may omit a large value. */
interface KeyReader {
  peek(key: string): KvRecord | null;
  lookup(key: string): KvRecord | null;
}

export class QueueTimers {
  /** The earliest time at which each queue may have work, ordered with the least recently served queue first. */
  private readonly dueMs = new Map<QueueIndex, number>();
  /** The queues whose entry in `dueMs` has to be computed again. */
  private readonly changed = new Set<QueueIndex>();
  /** The first round in which a queue with many skipped schedules is scanned again. */
  private readonly nextScanRound = new WeakMap<QueueIndex, number>();
  private round = 0;

  /** Called when a key of the queue has changed. Stops tracking the queue if it cannot have any timed work. */
  onChanged(queue: QueueIndex): void {
    const { pending, done, nextRuns, workers, groups, waits } = queue;
    const hasTimers =
      pending.delayed.size + done.size + nextRuns.size + workers.lost.size + groups.size > 0 ||
      !waits.isEmpty ||
      queue.hasDeadlines;
    if (hasTimers || (pending.size > 0 && workers.size > 0)) this.changed.add(queue);
    else {
      this.changed.delete(queue);
      this.dueMs.delete(queue);
    }
  }

  /**
   * Returns the work that the leader should propose now. Only schedules that pass `isWanted` are included. The returned
   * queues move to the end of the round-robin order.
   */
  nextRound(now: ClockReading, keys: KeyReader, isWanted: ScheduleFilter): DueQueueWork {
    for (const queue of this.changed) this.dueMs.set(queue, earliestWorkMs(queue));
    this.changed.clear();
    this.round += 1;
    const movedToEnd: QueueIndex[] = [];
    let servedCount = 0;
    const queuesWithMoves: string[] = [];
    const schedules: DueSchedule[] = [];
    let lightQueuesCost = 0;
    let hasServedHeavyQueue = false;
    for (const [queue, dueMs] of this.dueMs) {
      const rewinds = isPlannedAhead(queue.plannings.first?.atMs ?? 0, now.wallMs);
      if ((dueMs > now.wallMs && !rewinds) || !isQueueName(queue.name)) continue;
      const moveCount = hasOnlyV5DelayedJob(queue, keys) ? 0 : countDueMoves(queue, now);
      const isScanDue = this.round >= (this.nextScanRound.get(queue) ?? 0);
      const dueSchedules = isScanDue
        ? findDueSchedules(queue, schedulesToServe(queue, now.wallMs), keys, isWanted)
        : NOT_SCANNED;
      const roundsLeftOut = Math.floor(dueSchedules.skipped / SKIPPED_SCHEDULES_PER_ROUND);
      if (roundsLeftOut > 0) this.nextScanRound.set(queue, this.round + 1 + roundsLeftOut);
      const cost = moveCount + dueSchedules.cost;
      const isHeavy = cost > LIGHT_COST_MAX;
      if (cost === 0 || (isHeavy && hasServedHeavyQueue)) continue;
      if (isHeavy) hasServedHeavyQueue = true;
      else lightQueuesCost += cost;
      servedCount += 1;
      // A light queue keeps its round-robin position until its schedules have been scanned, so that they cannot starve.
      if (isScanDue || isHeavy) movedToEnd.push(queue);
      if (moveCount > 0) queuesWithMoves.push(fromKeyString(queue.name));
      schedules.push(...dueSchedules.schedules);
      if (lightQueuesCost >= ROUND_COST_MAX || servedCount === QUEUE_TIMERS_PER_COMMAND_MAX) break;
    }
    // A Map iterates in insertion order, so deleting a queue and adding it again next round puts it last.
    for (const queue of movedToEnd) {
      this.dueMs.delete(queue);
      this.changed.add(queue);
    }
    return { queues: queuesWithMoves, schedules };
  }
}

/** Returns the wall-clock time of the queue's next work: 0 if it has work now, and infinity if it has none. */
function earliestWorkMs(queue: QueueIndex): number {
  const hasWorkNow =
    queue.workers.lost.size > 0 ||
    queue.waits.hasWorkNow ||
    (queue.nextAssignment ?? queue.nextResumption ?? queue.nextToAdmit) !== undefined;
  return hasWorkNow ? 0 : Math.min(...queue.timersMs);
}

/** Estimates how many jobs can be moved now. Stops counting once the queue is known to be heavy. */
function countDueMoves(queue: QueueIndex, now: ClockReading): number {
  const { workers, waits } = queue;
  const { wallMs } = now;
  let moveCount = workers.lost.size + waits.orphans.size + waits.abandoned.size;
  // Only a revision that has exhausted its budget leaves jobs to admit, so there may be many.
  if (queue.nextToAdmit !== undefined) moveCount += LIGHT_COST_MAX + 1;
  if ((remainingJobStarts(queue, now) > 0 ? queue.nextAssignment : queue.nextResumption) !== undefined)
    moveCount += 1;
  for (const jobs of [
    waits.due.takeWhile(({ dueMs }) => dueMs <= wallMs),
    queue.dueDelayedJobs(wallMs),
    queue.timedOutAttempts(wallMs),
    queue.dueSuspensions(wallMs),
    queue.expiredJobs(wallMs),
  ])
    while (moveCount <= LIGHT_COST_MAX && jobs.next().done !== true) moveCount += 1;
  return moveCount;
}

/** The due schedules, oldest first, and then those to plan again. A new schedule has the run time 0, and so is due. */
function* schedulesToServe(queue: QueueIndex, wallMs: number): Generator<ScheduleEntry> {
  yield* queue.nextRuns.takeWhile(({ atMs }) => atMs <= wallMs);
  for (const { scheduleId } of queue.plannings.takeWhile(({ atMs }) => isPlannedAhead(atMs, wallMs))) {
    const atMs = queue.schedules.get(scheduleId)?.nextMs ?? 0;
    if (atMs > wallMs) yield { scheduleId, atMs };
  }
}

/** Returns the schedules that this round has room for, and their cost. */
function findDueSchedules(
  queue: QueueIndex,
  runs: Iterable<ScheduleEntry>,
  keys: KeyReader,
  isWanted: ScheduleFilter,
): ScheduleScan {
  const schedules: DueSchedule[] = [];
  let cost = 0;
  let scanned = 0;
  for (const { scheduleId: id, atMs } of runs) {
    scanned += 1;
    const record = queue.schedules.get(id);
    if (record === undefined || !isScheduleId(id)) continue;
    const schedule = {
      queue: fromKeyString(queue.name),
      id: fromKeyString(id),
      atMs,
      lastMs: record.lastMs,
      timetable: record.timetable,
    };
    if (!isWanted(schedule)) continue;
    // `scheduled/ID` holds the data of the schedule's jobs.
    const data = keys.peek(keyIn(queue, `scheduled/${id}`));
    const dataBytes = data === null ? 0 : valueLengthOf(data);
    const runCost = SCHEDULE_COST + (record.bytes + dataBytes) / BYTES_PER_COST_UNIT;
    if (schedules.length > 0 && cost + runCost > SCHEDULES_COST_MAX) break;
    schedules.push(schedule);
    cost += runCost;
  }
  return { schedules, cost, skipped: scanned - schedules.length };
}
