/** Describes kvd/log to the archiver (@kvd/archive). Its base backups are those of `log.backup()`. */
import {
  type ArchivedService,
  ArchiveError,
  type BackupFormat,
  type BackupHeader,
  readArchive,
} from '@kvd/archive';
import { headIn, readBackup } from '@kvd/machine';
import { isDamage } from '@kvd/storage';

const BACKUPS: BackupFormat = {
  service: 'kvd/log',
  readHeader: (chunks) => readHeader(chunks, 'beginning'),
  verify: (chunks) => readHeader(chunks, 'everything'),
};

export const ARCHIVED_LOG: ArchivedService = {
  backups: BACKUPS,
  revisionName: 'index',
  read: (directory, knownDamage) => readArchive(directory, BACKUPS, knownDamage),
  purges: null,
};

async function readHeader(
  chunks: AsyncIterable<Buffer>,
  extent: 'beginning' | 'everything',
): Promise<BackupHeader> {
  let header: BackupHeader | null = null;
  try {
    for await (const block of readBackup(chunks)) {
      const head = headIn(block);
      if (head !== null)
        header = {
          slot: head.slot,
          revision: head.index,
          wallMs: head.timeMs,
          version: String(head.version),
          clusterId: head.configurations.at(-1)?.configuration.clusterId,
        };
      if (extent === 'beginning') break;
    }
  } catch (error) {
    throw isDamage(error) ? damagedBackup(error.message) : error;
  }
  if (header === null) throw damagedBackup('its head is missing');
  return header;
}

function damagedBackup(reason: string): ArchiveError {
  return new ArchiveError('damaged', `the backup is damaged: ${reason}`);
}
