/** Describes a leader election in sentences for the console: who promised, and whether the candidate won. No I/O. */
import { formatTime, formatLatency } from '../ui/format.js';
import type { ElectionColumn } from './board.js';

/** `voters` is the number of voting replicas. `leader` is the id of the current leader, or 0 if none is known. */
export function describeElection(
  { candidate, at, wonAt, phase, promises }: ElectionColumn,
  voters: number,
  leader = 0,
): string {
  const others = [...promises.keys()].filter((id) => id !== candidate).sort((a, b) => a - b);
  // A winner had a majority of promises, even if fewer were reported: a replica forgets its past protocol events when
  // it restarts.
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
