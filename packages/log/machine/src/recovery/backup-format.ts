/** The format of a backup: a line that names it, and then a snapshot (snapshot-file.ts). */
import { isUint8Array } from 'node:util/types';
import { KvdError } from '@kvd/protocol';
import { type Block, type BlockFile, BlockReader, damaged, StoreError } from '@kvd/storage';
import type { SnapshotChunks } from '../machine.js';
import { SnapshotVerifier } from '../snapshots/snapshot-file.js';

export const BACKUP_MAGIC = Buffer.from('kvd/log backup 1\n');

/** The bytes do not begin like a backup. */
export class NotBackupError extends StoreError {
  constructor(message: string) {
    super('damaged', message);
  }
}

const FORMAT: BlockFile = {
  magic: BACKUP_MAGIC,
  wrongFormatError: () =>
    new NotBackupError('it is not a backup of kvd/log, or a later release has written it'),
  damagedError: damaged,
};

/** Yields the verified blocks of the snapshot, and ends only if nothing is missing. @throws StoreError damaged */
export async function* readBackup(chunks: SnapshotChunks): AsyncGenerator<Block> {
  const reader = new BlockReader(FORMAT);
  const verifier = new SnapshotVerifier();
  for await (const chunk of chunks) {
    if (!isUint8Array(chunk))
      throw new KvdError(
        'KVD_BAD_REQUEST',
        `the stream must yield bytes, but a chunk is of type ${typeof chunk}`,
      );
    // The reader keeps the chunk, whose source may reuse it.
    for (const block of reader.push(Buffer.from(chunk))) yield verifier.verify(block);
  }
  if (!reader.hasMagic) throw new NotBackupError('it ends early, or is not a backup of kvd/log');
  if (!verifier.isComplete) throw damaged('it ends early');
  if (reader.pendingBytes > 0) throw damaged('other bytes follow its end');
}
