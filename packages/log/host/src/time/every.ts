import type { Clock, Timer } from './clock.js';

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
