/**
 * The timers of job queues, run by the leader. On each tick it asks the state machine which queues have work due:
 * delayed jobs, schedules (repeating jobs, by cron expression or interval), or work that an earlier command left
 * unfinished. It proposes a `tend-queues` command (the wire name for "run this queue's timers") for each. The state
 * machine checks again that the work is due when it applies the command (JOBS.md).
 *
 * Rule: each queue gets a command of its own.
 * Why: each command has its own limit on the jobs that it may move, and one that fails affects no other queue.
 */
import {
  type CronSchedule,
  encodeCommand,
  errorIn,
  type NextTime,
  type Response,
  type ScheduleTime,
} from '@kvd/store-protocol';
import type { ClockReading, DueQueueWork, DueSchedule, KvStateMachine } from '../ports.js';
import type { Trace } from '../log-events.js';

/** After the state machine has rejected a command, the schedules of its queue are not proposed for this long. */
const REFUSED_BACKOFF_MS = 10_000;
const READ_RETRY_MS = 1_000;
const NO_WORK: DueQueueWork = { queues: [], schedules: [] };
/** Users choose the names of time zones, so the set of unknown ones needs a bound. */
const UNKNOWN_ZONES_MAX = 1_024;
const ZONE_LENGTH_MAX = 128;
/** The time zone data of two replicas are taken to differ by at most this, as daylight saving time does. */
const ZONE_DIFFERENCE_MS_MAX = 3 * 3_600_000;

/** As a schedule's next time: it has no further occurrence. This is the value that the command carries. */
const NEVER = 0;
/** As a schedule's next time: this replica cannot compute it. The schedule stays due, for a later leader that can. */
const UNKNOWN = null;

/** The body of one queue's `tend-queues` command. */
interface QueueWork {
  /** The queue's name if it has due work other than schedules; otherwise empty. */
  readonly queues: string[];
  /** The due schedules, each with the time at which it is due (`atMs`) and its following occurrence (`nextMs`). */
  readonly times: ScheduleTime[];
}

export class LeaderQueueTimers {
  private commandsInFlight = 0;
  /** The cluster time before which the state is not read again, after a read has failed. */
  private retryAtMs = 0;
  /** By queue, the cluster time until which its schedules are held back. */
  private readonly backoffUntilMs = new Map<string, number>();
  /** Time zones that this replica does not know. Schedules that use them are skipped. */
  private readonly unknownZones = new Set<string>();

  constructor(
    private readonly state: Pick<KvStateMachine, 'dueQueueWork'>,
    /** Evaluates cron expressions and time zones. */
    private readonly nextTime: NextTime,
    private readonly propose: (command: Uint8Array, done: (response: Response) => void) => void,
    private readonly tracer: Trace,
    private readonly onReadFailure: (error: Error) => void,
  ) {}

  get isBusy(): boolean {
    return this.commandsInFlight > 0;
  }

  /** Called on every tick of a leader. */
  tick(now: ClockReading): void {
    if (this.commandsInFlight > 0) return;
    for (const [queue, untilMs] of this.backoffUntilMs)
      if (untilMs <= now.clusterMs) this.backoffUntilMs.delete(queue);
    const work = this.workByQueue(now);
    this.commandsInFlight = work.size;
    for (const [queue, queueWork] of work)
      this.propose(encodeCommand({ type: 'tend-queues', ...queueWork }), (response) => {
        this.commandsInFlight -= 1;
        if (response.type === 'result' && errorIn(response) !== null) this.backOff(queue, now);
      });
  }

  /** The body of the command for each queue that has work due. */
  private workByQueue(now: ClockReading): Map<string, QueueWork> {
    const { queues, schedules } = this.dueWork(now);
    const work = new Map<string, QueueWork>(queues.map((queue) => [queue, { queues: [queue], times: [] }]));
    for (const schedule of schedules) {
      const { queue, id, atMs } = schedule;
      const nextMs = this.nextMsOf(schedule, now);
      if (nextMs === UNKNOWN) continue;
      if (!work.has(queue)) work.set(queue, { queues: [], times: [] });
      work.get(queue)?.times.push({ queue, id, atMs, nextMs });
    }
    return work;
  }

  /** Finding the work reads schedules and jobs from disk, which can fail like any other read of the state. */
  private dueWork(now: ClockReading): DueQueueWork {
    if (now.clusterMs < this.retryAtMs) return NO_WORK;
    try {
      return this.state.dueQueueWork(now, this.mayProposeSchedule);
    } catch (error) {
      this.retryAtMs = now.clusterMs + READ_RETRY_MS;
      this.onReadFailure(error as Error);
      return NO_WORK;
    }
  }

  /** False if the queue is backing off, or the time zone is unknown. A `timetable` is a cron expression or interval. */
  private readonly mayProposeSchedule = ({ queue, timetable }: DueSchedule): boolean =>
    !this.backoffUntilMs.has(queue) &&
    !('cron' in timetable && this.unknownZones.has(timetable.timeZone ?? ''));

  private backOff(queue: string, { clusterMs }: ClockReading): void {
    this.backoffUntilMs.set(queue, clusterMs + REFUSED_BACKOFF_MS);
  }

  /** The wall-clock time of the schedule's next occurrence, or NEVER, or UNKNOWN. */
  private nextMsOf(schedule: DueSchedule, now: ClockReading): number | typeof UNKNOWN {
    const { timetable, atMs, lastMs } = schedule;
    const isRewind = atMs > now.wallMs;
    if ('everyMs' in timetable) return nextOccurrence(timetable.everyMs, isRewind ? 0 : atMs, now.wallMs);
    const afterMs = isRewind ? now.wallMs : Math.max(now.wallMs, this.ownTimeOf(timetable, atMs));
    let next = this.nextTime(timetable, afterMs);
    // Rule J13: the latest run is not repeated, and the next one is never postponed.
    if (isRewind && next.kind === 'at' && next.atMs === lastMs) next = this.nextTime(timetable, lastMs);
    switch (next.kind) {
      case 'at':
        return isRewind ? Math.min(next.atMs, atMs) : next.atMs;
      case 'never':
        return isRewind ? atMs : NEVER;
      case 'unknown-time-zone': {
        const timeZone = timetable.timeZone ?? '';
        // No release of the time zone database will have such a name, so no other leader could do better.
        if (timeZone === '' || timeZone.length > ZONE_LENGTH_MAX) return NEVER;
        this.onUnknownZone(schedule, timeZone, now);
        return UNKNOWN;
      }
    }
  }

  /**
   * The time of the run at `atMs` by this replica's time zone data, if that is later, and otherwise `atMs`.
   *
   * Rule: a run that is not at one of the schedule's times stands for the nearest of them.
   * Why: a leader with other time zone data has planned it. If 07:00 is an hour later here, it must not come again.
   */
  private ownTimeOf(timetable: CronSchedule, atMs: number): number {
    if (!timetable.timeZone || atMs === 0) return atMs;
    const later = this.nextTime(timetable, atMs - 1);
    if (later.kind !== 'at' || later.atMs === atMs || later.atMs - atMs > ZONE_DIFFERENCE_MS_MAX) return atMs;
    const nearest = this.nextTime(timetable, atMs - (later.atMs - atMs) - 1);
    return nearest.kind === 'at' ? Math.max(atMs, nearest.atMs) : atMs;
  }

  /** Logs a warning, and makes sure that it is not repeated on every tick. */
  private onUnknownZone({ queue, id }: DueSchedule, timeZone: string, now: ClockReading): void {
    if (this.unknownZones.has(timeZone)) return;
    if (this.unknownZones.size < UNKNOWN_ZONES_MAX) {
      this.unknownZones.add(timeZone);
    } else {
      // The zone cannot be remembered, so pause the queue's schedules instead.
      if (this.backoffUntilMs.has(queue)) return;
      this.backOff(queue, now);
    }
    this.tracer.event('warn', 'schedule-time-zone-unknown', { queue, schedule: id, timeZone });
  }
}

/**
 * The first occurrence after `wallMs` of a schedule that was due at `atMs`. Missed occurrences are skipped. `atMs` is 0
 * for a new schedule, which first runs one interval from now.
 */
function nextOccurrence(everyMs: number, atMs: number, wallMs: number): number {
  return atMs === 0 ? wallMs + everyMs : atMs + everyMs * (Math.floor((wallMs - atMs) / everyMs) + 1);
}
