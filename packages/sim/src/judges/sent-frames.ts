/**
 * Shows the judge of the protocol what a process sends, so that it can compare this with the process's disk.
 */
import type { Identity } from '@kvd/paxos';
import { decodePeerFrame } from '@kvd/replica';
import type { Votes } from './votes.js';

/**
 * Wire numbers of the messages that say something about a disk, or that only a voter may send (peer-codec).
 */
const ASSERTING: ReadonlySet<number> = new Set([1, 3, 4, 6]);

/**
 * Shows the messages of a frame to `votes`, each by way of `guard`. `life` is the number of the sending
 * process.
 */
export function judgeSentFrame(
  votes: Votes,
  { identity, life }: { readonly identity: Identity; readonly life: number },
  bytes: Uint8Array,
  guard: (judge: () => void) => void,
): void {
  if (!ASSERTING.has(bytes[1] ?? 0)) return;
  decodePeerFrame(bytes, ({ message }) => {
    guard(() => votes.onSent(identity, life, message));
  });
}
