/** Describes the course of an election in sentences. Pure function. */
import { formatTime, formatLatency } from '../ui/format.js';
import type { ElectionColumn } from './board.js';

/**
 * `voters` is the number of voting replicas; the board may show others too. `leader` is the current leader, if known.
 */
export function describeElection(
  { candidate, at, wonAt, phase, promises }: ElectionColumn,
  voters: number,
  leader = 0,
): string {
  const others = [...promises.keys()].filter((id) => id !== candidate).sort((a, b) => a - b);
  // The candidate won, so it had more promises than were observed. Replicas lose their reported steps when they
  // restart.
  const promised =
    wonAt !== null && others.length + 1 <= voters / 2
      ? 'A majority promised; which replicas they were is no longer known.'
      : others.length === 0
        ? 'No promise from another replica has been reported.'
        : `${others.length === 1 ? 'Replica' : 'Replicas'} ${others.join(' and ')} promised. With its own promise, that makes ${others.length + 1} of ${voters}.`;
  if (wonAt !== null)
    return `${promised} It has been the leader since ${formatTime(wonAt)}: the election took ${formatLatency(wonAt - at)}.`;
  if (leader === candidate) return `${promised} It is now the leader, possibly with a later ballot.`;
  return phase === 'lost' || leader !== 0
    ? `${promised} It lost the election: another candidate received promises from a majority.`
    : `${promised} It has not won yet: it needs promises from ${Math.floor(voters / 2) + 1} of ${voters}.`;
}
