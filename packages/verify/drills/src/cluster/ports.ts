/** Finds free loopback ports for the replicas of a drill. */
import { isPortFree } from '@kvd/processes';

/** Below the ephemeral port range, so that no other program takes the port of a replica that is down. */
const PORT_MIN = 20_000;
const PORT_SPAN = 10_000;
const ATTEMPTS = 100;

/** Returns the first of `count` consecutive free ports. @throws Error when there are none */
export async function freePorts(count: number): Promise<number> {
  for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
    const first = PORT_MIN + Math.floor(Math.random() * (PORT_SPAN - count));
    const free = await Promise.all(Array.from({ length: count }, (_, index) => isPortFree(first + index)));
    if (free.every(Boolean)) return first;
  }
  throw new Error(`there are no ${count} consecutive free ports from ${PORT_MIN} to ${PORT_MIN + PORT_SPAN}`);
}
