/**
 * The time of a restore or a recovery, from which the indexes or revisions of the new cluster follow.
 *
 * Rule: it is a random moment of the near future, and the cluster does not start before it.
 * Why: clocks that show the same time then lead to different positions, and a later restore still leads to higher ones.
 */
import { randomBytes } from 'node:crypto';
import { setTimeout } from 'node:timers/promises';

const SPREAD_MS = 500;

/**
 * Waits for that moment, and returns it in ms since 1970, with a fraction.
 * @param sleep is given by a library, whose application may have fake timers
 */
export async function awaitCreationTime(sleep: (ms: number) => Promise<void> = setTimeout): Promise<number> {
  const delayMs = (randomBytes(4).readUInt32BE() / 2 ** 32) * SPREAD_MS;
  const createdMs = Date.now() + delayMs;
  await sleep(Math.ceil(delayMs));
  return createdMs;
}
