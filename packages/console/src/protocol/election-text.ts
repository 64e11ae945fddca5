/** Describes the course of an election in sentences. Pure function. */
import { clock, shortTime } from '../ui/format.js';
import type { ElectionColumn } from './board.js';

/**
 * `voters` is the number of voting replicas; the board may show others too. `leader` is the current leader, if known.
 */
export function electionStory(
  { candidate, at, wonAt, phase, promises }: ElectionColumn,
  voters: number,
  leader = 0,
): string {
  const others = [...promises.keys()].filter((id) => id !== candidate).sort((a, b) => a - b);
  // The candidate won, so it had more promises than were observed. Replicas lose their reported steps when they
  // restart.
  const promised =
    wonAt !== null && others.length + 1 <= voters / 2
      ? 'A majority promised to follow; who they were is not known any more.'
      : others.length === 0
        ? 'No promise of another replica is known.'
        : `${others.length === 1 ? 'Replica' : 'Replicas'} ${others.join(' and ')} promised to follow. With its own promise that is ${others.length + 1} of ${voters}.`;
  if (wonAt !== null)
    return `${promised} It leads since ${clock(wonAt)}: the election took ${shortTime(wonAt - at)}.`;
  if (leader === candidate) return `${promised} It leads now, perhaps by a later attempt.`;
  return phase === 'lost' || leader !== 0
    ? `${promised} It gave way: another one had the promises that it takes to lead.`
    : `${promised} It has not won yet: that takes the promises of ${Math.floor(voters / 2) + 1} of ${voters}.`;
}
