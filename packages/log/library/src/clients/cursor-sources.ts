/** What remote readers can read: the commands of the log, and a copy of the state. */
import {
  headIn,
  machineBytesIn,
  type MachineReplica,
  readBackup,
  type UncertainLogEntry,
} from '@kvd/machine';
import { PAGE_BYTES_MAX } from '@kvd/protocol';
import type { SnapshotChunk } from '@kvd/protocol/machine';
import type { CursorSource } from './page-cursor.js';

export interface CursorOptions {
  readonly from?: number | undefined;
  readonly follow: boolean;
  readonly unknownOutcomes: boolean;
}

export function entrySource<Item>(
  options: CursorOptions,
  encode: (entry: UncertainLogEntry) => readonly [Item, number],
): CursorSource<Item, UncertainLogEntry> {
  return {
    guard: 'entries',
    hasEnd: !options.follow,
    open: (replica, signal) => replica.entries({ ...options, signal }),
    encode,
  };
}

export const SNAPSHOT_SOURCE: CursorSource<SnapshotChunk, SnapshotChunk> = {
  guard: 'snapshot',
  hasEnd: true,
  open: chunksOfSnapshot,
  encode: (chunk) => [chunk, chunk.bytes.length],
};

/**
 * The machine's part of a backup, so it has every acknowledged command, and the replicas have compared it. The rest, which has the
 * results of other callers, stays at the replica. The first chunk is empty, so that an empty state has one too.
 */
async function* chunksOfSnapshot(
  replica: MachineReplica,
  signal: AbortSignal,
): AsyncGenerator<SnapshotChunk> {
  const blocks = readBackup(await replica.backup({ signal }));
  try {
    const { value: first } = await blocks.next();
    const head = first ? headIn(first) : null;
    if (head === null || replica.state === null) throw new Error('a backup must begin with its head');
    const position = { index: replica.state.metadata.jumps.positionAt(head.index), version: head.version };
    yield { ...position, bytes: new Uint8Array(0) };
    for await (const bytes of machineBytesIn(blocks))
      for (let at = 0; at < bytes.length; at += PAGE_BYTES_MAX)
        yield { ...position, bytes: bytes.subarray(at, at + PAGE_BYTES_MAX) };
  } finally {
    await blocks.return(undefined);
  }
}
