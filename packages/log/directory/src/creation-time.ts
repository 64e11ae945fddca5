/** The time of a restore or a recovery, from which the new cluster's positions follow (first-position.ts in @kvd/log-core). */
import { randomBytes } from 'node:crypto';
import { setTimeout } from 'node:timers/promises';
import { CREATION_SPREAD_MS } from '@kvd/log-core';

/**
 * Waits for a random moment of the near future, and returns its time in ms since 1970.
 * @param sleep is given by a library, whose application may have fake timers
 */
export async function awaitCreationTime(sleep: (ms: number) => Promise<void> = setTimeout): Promise<number> {
  const delayMs = (randomBytes(4).readUInt32BE() / 2 ** 32) * CREATION_SPREAD_MS;
  const createdMs = Date.now() + delayMs;
  await sleep(Math.ceil(delayMs));
  return createdMs;
}
