/**
 * The client that wants one more of something with a common limit, and whether there is room for it (shares.ts in
 * protocol).
 */
import { hasRoomFor, IDENTITY_LEVEL } from '@kvd/protocol';

export interface Taker {
  /** The owner of what the command makes (Asker.owner); empty: no token. */
  readonly owner: string;
  /** Is it a replica that asks for itself? It always counts as one that holds nothing. */
  readonly isReplica: boolean;
  /** The level of the slot. Members of lower levels keep no reserve. */
  readonly level: number;
}

export function mayTake({ isReplica, level }: Taker, own: number, all: number, max: number): boolean {
  return level >= IDENTITY_LEVEL ? hasRoomFor(isReplica ? 0 : own, all, max) : all < max;
}
