/**
 * The encoding of a batch of client commands, which the leader proposes as the value of one log slot. The Paxos core
 * treats it as opaque bytes. It is one MessagePack array: `[2^48 + ballot.counter, ballot.replicaId, clusterMs, wallMs,
 * [command, …]]`.
 *
 * The commands are of type bin, exactly the bytes that clients encoded; nothing here decodes them.
 *
 * The offset 2^48 tells new batches from old ones. In data directories up to format 3, the first two numbers are
 * random, and the first is below 2^48. The leader of such a batch is unknown, and decodes as NO_LEADER.
 */
import type { ReplicaId } from '@kvd/paxos';
import {
  BATCH_BYTES_MAX,
  BATCH_COMMANDS_MAX,
  type ClusterMs,
  KvdError,
  MsgpackReader,
  MsgpackWriter,
  REQUEST_BYTES_MAX,
} from '@kvd/protocol';

/** The ballot at which a leader proposes, as stored in a batch. */
export interface LeaderBallot {
  readonly counter: number;
  readonly replicaId: ReplicaId;
}

export interface Batch {
  /** Together with the slot, this identifies one attempt to propose. */
  readonly ballot: LeaderBallot;
  /** Cluster time: the replicated clock that only the leader advances. Leases and sessions expire by it. */
  readonly clusterMs: ClusterMs;
  /** The time since 1970 that the service has given the batch. For `kvd/log`, it becomes the `timeMs` of `apply()`. */
  readonly wallMs: number;
  readonly commands: readonly Uint8Array[];
}

/** No leader, or one that is not known. Below the ballot of every leader. */
export const NO_LEADER: LeaderBallot = { counter: 0, replicaId: 0 };

/** Negative if `a` is below `b`, 0 if they are the same ballot, positive otherwise. */
export function compareLeaders(a: LeaderBallot, b: LeaderBallot): number {
  return a.counter - b.counter || a.replicaId - b.replicaId;
}

const COMMAND_HEADER_BYTES_MAX = 5;
const HEADER_BYTES_MAX = 64;
const COUNTER_BASE = 2 ** 48;

/** The largest encoded batch: BATCH_BYTES_MAX bytes of commands and the headers of BATCH_COMMANDS_MAX. */
export const BATCH_ENCODED_BYTES_MAX =
  BATCH_BYTES_MAX + BATCH_COMMANDS_MAX * COMMAND_HEADER_BYTES_MAX + HEADER_BYTES_MAX;

const sharedWriter = new MsgpackWriter();

/**
 * @throws KvdError KVD_INTERNAL: the batch exceeds BATCH_COMMANDS_MAX or BATCH_BYTES_MAX, which the proposer must
 *   respect
 */
export function encodeBatch(batch: Batch, writer = sharedWriter): Uint8Array {
  const { ballot, clusterMs, wallMs, commands } = batch;
  let commandBytes = 0;
  for (const command of commands) commandBytes += command.length;
  if (commands.length > BATCH_COMMANDS_MAX || commandBytes > BATCH_BYTES_MAX) {
    throw new KvdError(
      'KVD_INTERNAL',
      `batch is too large: ${commands.length} commands, ${commandBytes} bytes`,
    );
  }
  writer.begin(HEADER_BYTES_MAX + commandBytes + commands.length * COMMAND_HEADER_BYTES_MAX);
  writer.array(5);
  writer.uint(ballot.counter === 0 ? 0 : COUNTER_BASE + ballot.counter);
  writer.uint(ballot.replicaId);
  writer.uint(clusterMs);
  writer.uint(wallMs);
  writer.array(commands.length);
  for (const command of commands) writer.bin(command);
  return writer.finish();
}

/**
 * The batch in `bytes`; its commands are views on them.
 * @throws KvdError KVD_BAD_FRAME
 */
export function decodeBatch(bytes: Uint8Array): Batch {
  const reader = new MsgpackReader(bytes);
  const ballot = readBallotOf(reader);
  const clusterMs = reader.readUint('cluster time');
  const wallMs = reader.readUint('wall-clock time');
  const length = reader.readArrayHeader(BATCH_COMMANDS_MAX, 'commands');
  const commands: Uint8Array[] = [];
  for (let i = 0; i < length; i += 1) commands.push(reader.readBin('command', REQUEST_BYTES_MAX));
  reader.end('batch');
  return { ballot, clusterMs, wallMs, commands };
}

/**
 * Decodes only the ballot, so that a leader can recognize the batch that it proposed.
 * @throws KvdError KVD_BAD_FRAME
 */
export function peekBatchBallot(bytes: Uint8Array): LeaderBallot {
  return readBallotOf(new MsgpackReader(bytes));
}

function readBallotOf(reader: MsgpackReader): LeaderBallot {
  reader.expectArray(5, 'batch');
  const counter = reader.readUint('counter') - COUNTER_BASE;
  const replicaId = reader.readUint('replica id');
  return counter > 0 ? { counter, replicaId } : NO_LEADER;
}
