/**
 * Proposes what time brings to queues: delayed jobs that are due, schedules, and work that was left over by a revision. The
 * state finds it, and checks it again when it applies the command (JOBS.md).
 */
import { encodeCommand, JOBS_LEVEL, type NextTime } from '@kvd/protocol';
import type { Moment, StateMachine } from '../ports.js';

export class QueueTender {
  private isBusy = false;

  constructor(
    private readonly state: Pick<StateMachine, 'queuesToTend'>,
    /** Knows lines of cron and time zones. */
    private readonly nextTime: NextTime,
    private readonly propose: (command: Uint8Array, done: () => void) => void,
  ) {}

  /** Called on every tick of a leader. */
  tick(moment: Moment, level: number): void {
    if (this.isBusy || level < JOBS_LEVEL) return;
    const { queues, schedules } = this.state.queuesToTend(moment);
    if (queues.length + schedules.length === 0) return;
    const times = schedules.map(({ timetable, ...schedule }) => {
      const { wallMs } = moment;
      if ('everyMs' in timetable)
        return { ...schedule, nextMs: nextRound(timetable.everyMs, schedule.atMs, wallMs) };
      const next = this.nextTime(timetable, wallMs);
      return { ...schedule, nextMs: next.kind === 'at' ? next.atMs : 0 };
    });
    this.isBusy = true;
    this.propose(encodeCommand({ type: 'tend-queues', queues, times }), () => {
      this.isBusy = false;
    });
  }
}

/** Rounds that were missed are left out. */
function nextRound(everyMs: number, atMs: number, wallMs: number): number {
  return atMs === 0 ? wallMs + everyMs : atMs + everyMs * (Math.floor((wallMs - atMs) / everyMs) + 1);
}
