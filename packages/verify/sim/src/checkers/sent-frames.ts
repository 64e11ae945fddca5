/** Passes the frames that a process sends to the protocol checker, which compares them with the process's disk. */
import type { Identity } from '@kvd/paxos';
import type { LogContext } from '../host/machine-context.js';

/**
 * The type numbers of probe, prepare, promise and accepted (peer-codec.ts): the messages that make a claim about the
 * sender's disk, or that only a voter may send.
 */
const CHECKED_MESSAGE_TYPES: ReadonlySet<number> = new Set([1, 3, 4, 6]);

/**
 * Passes each message of a frame to the checker. `processNumber` distinguishes the restarts of a replica.
 */
export function checkSentFrame(
  world: LogContext,
  { identity, processNumber }: { readonly identity: Identity; readonly processNumber: number },
  bytes: Uint8Array,
): void {
  // Byte 0 is the MessagePack array header of the first message, and byte 1 is its type number.
  if (!CHECKED_MESSAGE_TYPES.has(bytes[1] ?? 0)) return;
  world.codec.decodeFrame(bytes, ({ message }) => {
    if (world.codec.isLogMessage(message))
      world.guard(() => world.protocol.onSent(identity, processNumber, message));
  });
}
