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
