/** Helpers for waiting with a timeout. */
import { clearTimeout, setTimeout } from '@kvd/socket';

/** The longest delay that a timer supports. */
export const TIMER_MS_MAX = 2 ** 31 - 1;

/** Resolves with true as soon as `work` has settled, or with false after `timeoutMs`. The work is not canceled. */
export async function settlesWithin(work: Promise<unknown>, timeoutMs: number): Promise<boolean> {
  let timer: NodeJS.Timeout | undefined;
  const timedOut = new Promise<boolean>((resolve) => {
    timer = setTimeout(resolve, Math.max(0, Math.min(timeoutMs, TIMER_MS_MAX)), false);
  });
  const settled = (): boolean => true;
  try {
    return await Promise.race([work.then(settled, settled), timedOut]);
  } finally {
    clearTimeout(timer);
  }
}
