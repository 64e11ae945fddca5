/**
 * Encodes a playground run (the moves that a player made on a simulated cluster) as a URL fragment, for shareable
 * links. The link includes the release and the outcome, a checksum of the final state, because another release may
 * replay the same moves differently.
 */
import { crc32 } from 'node:zlib';
import type { ClientRequest } from './clients.js';
import { bugOf } from './exercises.js';
import { Game, type GameSnapshot } from './game.js';

export interface PlaygroundRun {
  readonly replicas: number;
  /**
   * The name of the exercise (exercises.ts) whose Paxos rule is disabled, or empty for none. `broken` is also the
   * parameter's name in links.
   */
  readonly broken: string;
  readonly moves: readonly string[];
}

export const CLUSTER_SIZES = [3, 5, 7];
/** A longer link would block the page for too long. */
const MOVES_MAX = 2_000;

/** @throws Error describing what is wrong with the link */
export function parseRun(link: URLSearchParams): PlaygroundRun {
  const replicas = Number(link.get('replicas') ?? 3);
  const moves = link.get('moves')?.split(' ').filter(Boolean) ?? [];
  if (!CLUSTER_SIZES.includes(replicas))
    throw new Error(`invalid cluster size: expected ${CLUSTER_SIZES.join(' or ')} replicas`);
  if (moves.length > MOVES_MAX) throw new Error(`it has more than ${MOVES_MAX} moves`);
  return { replicas, broken: link.get('broken') ?? '', moves };
}

/** `version` is kvd's release, and `last` is the view after the last move. */
export function linkOf(
  { replicas, broken, moves }: PlaygroundRun,
  version: string,
  last: GameSnapshot,
): URLSearchParams {
  const fields = { moves: moves.join(' '), version, outcome: outcomeOf(last) };
  return new URLSearchParams({ replicas: String(replicas), ...(broken && { broken }), ...fields });
}

/** A checksum of the final state. Links from earlier releases contain it, so its input must not change. */
export function outcomeOf({ replicas, chosen, clients }: GameSnapshot): string {
  return crc32(Buffer.from(JSON.stringify([replicas, chosen, clients.map(checksumTextOf)]))).toString(16);
}

/**
 * The fixed encoding of a request in the checksum. It is never displayed; the odd wording is kept so that old links
 * still match.
 */
function checksumTextOf({ replica, verb, value, result }: ClientRequest): string {
  const client = `The client that asked replica ${replica} ${verb === 'get' ? 'for the colour' : `to store ${value}`}`;
  switch (result.type) {
    case 'pending':
      return `${client} has no answer.`;
    case 'unknown':
      return `${client} hears that nobody knows.`;
    case 'acknowledged':
      return `${client} hears that it is stored.`;
    case 'read':
      return `${client} hears that it is ${result.value ?? 'not set'}.`;
  }
}

/** @throws Error if there is no such rule */
export async function replayRun({ replicas, broken, moves }: PlaygroundRun): Promise<Game> {
  const game = await Game.open(replicas, bugOf(broken));
  for (const move of moves) await game.play(move);
  return game;
}
