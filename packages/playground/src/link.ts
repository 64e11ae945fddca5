/**
 * Encodes a playground run as a URL fragment, for shareable links. The link includes the release and the outcome,
 * because another release may replay the same moves differently.
 */
import { crc32 } from 'node:zlib';
import { bugOf } from './exercises.js';
import { Game, type View } from './game.js';

export interface Run {
  readonly replicas: number;
  /** The exercise whose rule is disabled, or an empty string for none. */
  readonly broken: string;
  readonly moves: readonly string[];
}

export const SIZES = [3, 5, 7];
/** A longer link would block the page for too long. */
const MOVES_MAX = 2_000;

/** @throws Error describing what is wrong with the link */
export function parseRun(link: URLSearchParams): Run {
  const replicas = Number(link.get('replicas') ?? 3);
  const moves = link.get('moves')?.split(' ').filter(Boolean) ?? [];
  if (!SIZES.includes(replicas)) throw new Error(`there can be ${SIZES.join(', ')} replicas`);
  if (moves.length > MOVES_MAX) throw new Error(`it has more than ${MOVES_MAX} moves`);
  return { replicas, broken: link.get('broken') ?? '', moves };
}

export function linkOf({ replicas, broken, moves }: Run, version: string, last: View): URLSearchParams {
  const more = { moves: moves.join(' '), version, outcome: outcomeOf(last) };
  return new URLSearchParams({ replicas: String(replicas), ...(broken && { broken }), ...more });
}

export function outcomeOf({ replicas, chosen, clients }: View): string {
  return crc32(Buffer.from(JSON.stringify([replicas, chosen, clients]))).toString(16);
}

/** @throws Error if there is no such rule */
export async function replayRun({ replicas, broken, moves }: Run): Promise<Game> {
  const game = await Game.open(replicas, bugOf(broken));
  for (const move of moves) await game.play(move);
  return game;
}
