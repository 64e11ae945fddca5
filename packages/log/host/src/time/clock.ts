/** Timers that tests can replace. */
import { clearTimeout, setTimeout } from '@kvd/socket';

export interface Timer {
  cancel(): void;
}

export interface Clock {
  after(ms: number, callback: () => void): Timer;
}

/** Real timers. They do not keep the process alive. */
export const systemClock: Clock = {
  after(ms, callback) {
    const timer = setTimeout(callback, ms).unref();
    return { cancel: () => clearTimeout(timer) };
  },
};

/** Runs a task periodically, waiting `ms` after the end of each run. */
export function every(clock: Clock, ms: number, task: () => Promise<void> | void): Timer {
  let timer: Timer | null;
  const scheduleNext = (): void => {
    if (timer === null) return;
    timer = clock.after(ms, () => {
      const running = task();
      if (running === undefined) scheduleNext();
      else void running.finally(scheduleNext);
    });
  };
  scheduleNext();
  return {
    cancel() {
      timer?.cancel();
      timer = null;
    },
  };
}
