/** A timeout for promises. */
import { clearTimeout, setTimeout } from '@kvd/socket';

/** Waits for `work` for at most `ms`. Returns null on timeout. */
export async function withTimeout<T>(ms: number, work: Promise<T>): Promise<T | null> {
  let timer: NodeJS.Timeout | undefined;
  const deadline = new Promise<null>((resolve) => {
    timer = setTimeout(resolve, ms, null);
  });
  return Promise.race([work, deadline]).finally(() => clearTimeout(timer));
}
