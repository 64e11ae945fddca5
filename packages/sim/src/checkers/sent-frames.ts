/** Passes the frames that a process sends to the protocol checker, which compares them with the process's disk. */
import type { Identity } from '@kvd/paxos';
import { decodePeerFrame } from '@kvd/replica';
import type { ProtocolChecker } from './protocol.js';

/** The wire type numbers of the messages that make a claim about a disk, or that only a voter may send (peer-codec). */
const CHECKED_MESSAGE_TYPES: ReadonlySet<number> = new Set([1, 3, 4, 6]);

/** Passes each message of a frame to `protocol`, inside `guard`. `processNumber` is the number of the sending process. */
export function checkSentFrame(
  protocol: ProtocolChecker,
  { identity, processNumber }: { readonly identity: Identity; readonly processNumber: number },
  bytes: Uint8Array,
  guard: (check: () => void) => void,
): void {
  if (!CHECKED_MESSAGE_TYPES.has(bytes[1] ?? 0)) return;
  decodePeerFrame(bytes, ({ message }) => {
    guard(() => protocol.onSent(identity, processNumber, message));
  });
}
