/** Describes a closed replica, an archive or a backup, and lists the commands of the first two. */
import { NO_ADDRESS } from '@kvd/host';
import {
  checkReaderOptions,
  inspectBackup,
  inspectReplica,
  inspectSource,
  type LogEntry,
  type LogInspection,
  readSourceEntries,
  readStoredEntries,
  type UncertainLogEntry,
  withKnownOutcome,
} from '@kvd/machine';
import { checkOptionNames, KvdError } from '@kvd/protocol';
import { checkChunks, withBackupStream } from '../recovery/backup-stream.js';
import { failureOf } from '../recovery/cluster-of-one.js';
import { ArchiveSource } from './archive-source.js';
import type { InspectLogOptions, StoredEntriesOptions } from './options.js';
import { Sources, withCode } from './sources.js';

const ARCHIVE_ATTEMPTS = 3;

/**
 * Reads and verifies a closed replica's directory, an archive or a backup, and describes it. It needs no machine, and changes nothing.
 * Damage is no error: the result lists it, and describes what is still readable.
 *
 * @example
 * const { index, damage } = await inspectLog({ backup: fs.createReadStream('ledger.backup') });
 *
 * @throws KvdError KVD_BAD_REQUEST: an option is unknown or invalid. KVD_STORAGE: the directory is in use, has no log or
 *   belongs to a witness, the archive has no base backup, the bytes are not a backup of kvd/log, or the disk failed.
 *   KVD_WRONG_CLUSTER: the archive is one of the key-value store.
 */
export async function inspectLog(options: InspectLogOptions): Promise<LogInspection> {
  try {
    // JavaScript callers may pass no options at all.
    const found = await withBackupStream(options?.backup, () => inspect(options));
    const members = found.members.map((each) =>
      each.address === NO_ADDRESS ? { ...each, address: '' } : each,
    );
    return { ...found, members };
  } catch (error) {
    if (error instanceof KvdError && error.code === 'KVD_WRONG_CLUSTER') throw error;
    throw failureOf('the source cannot be inspected', error);
  }
}

async function inspect(options: InspectLogOptions): Promise<LogInspection> {
  const { data, archive, backup, scratch } = checkOptionNames('inspectLog()', options, [
    'data',
    'archive',
    'backup',
    'scratch',
  ]);
  if ([data, archive, backup].filter((source) => source !== undefined).length !== 1)
    throw new KvdError('KVD_BAD_REQUEST', 'inspectLog() takes either data or backup or archive');
  const sources = new Sources(scratch);
  if (archive !== undefined) return inspectArchive(archive);
  if (backup !== undefined) {
    checkChunks('backup', backup);
    return inspectBackup(backup);
  }
  try {
    const { replica, id, isIdentityDamaged, isIntactMember } = await sources.openDirectory(data);
    const found = await inspectReplica(replica, id);
    return {
      ...found,
      recoverable: found.recoverable && isIntactMember,
      damage: isIdentityDamaged ? ['identity.json is damaged or missing', ...found.damage] : found.damage,
    };
  } finally {
    await sources.close();
  }
}

async function inspectArchive(path: string): Promise<LogInspection> {
  for (let attempt = 1; ; attempt += 1) {
    const source = await ArchiveSource.open(path);
    const found = await inspectSource(source);
    // A file that has expired meanwhile would pass for damage.
    if (source.hasExpiredFiles && attempt < ARCHIVE_ATTEMPTS) continue;
    const unlisted = [...source.damage].filter(
      (reason) => !found.damage.some((each) => each.startsWith(reason)),
    );
    return { ...found, damage: [...found.damage, ...unlisted] };
  }
}

/**
 * Reads the commands of a closed replica or an archive, like `log.entries()`, and ends with the last one that the replica can prove to
 * be committed. It changes nothing. The directory cannot be opened until the iteration ends. An archive may grow meanwhile: the
 * iteration ends with the last command that it had at the start.
 *
 * @example
 * for await (const { index, command } of storedEntries({ data: 'data/ledger', from: 41 })) console.log(index, command);
 *
 * @throws KvdError KVD_BAD_REQUEST: an option is unknown or invalid. KVD_COMPACTED: the log no longer has command `from`.
 *   KVD_STORAGE: as for inspectLog(), or the next command is damaged, or the replica has later commands that it cannot prove to be committed.
 *   If later commands are readable, the error's
 *   `nextIndex` is the `from` with which to continue.
 */
export function storedEntries<Command = unknown>(
  options: StoredEntriesOptions,
): AsyncGenerator<LogEntry<Command>, void, undefined>;
/** With `unknownOutcomes`, an entry may lack `rejected`. */
export function storedEntries<Command = unknown>(
  options: StoredEntriesOptions<boolean>,
): AsyncGenerator<UncertainLogEntry<Command>, void, undefined>;
export async function* storedEntries(
  options: StoredEntriesOptions<boolean>,
): AsyncGenerator<UncertainLogEntry, void, undefined> {
  const { data, archive, from, unknownOutcomes, scratch } = checkOptionNames('storedEntries()', options, [
    'data',
    'archive',
    'from',
    'unknownOutcomes',
    'scratch',
  ]);
  if (data !== undefined && archive !== undefined)
    throw new KvdError('KVD_BAD_REQUEST', 'storedEntries() takes either data or archive');
  checkReaderOptions({ from, unknownOutcomes });
  const sources = new Sources(scratch);
  try {
    const entries =
      archive === undefined
        ? readStoredEntries((await sources.openDirectory(data)).replica, from)
        : readSourceEntries(await ArchiveSource.open(archive), from);
    for await (const entry of entries)
      yield unknownOutcomes === true
        ? entry
        : withKnownOutcome(entry, 'this source has no outcome on which the replicas have agreed');
  } catch (error) {
    throw withCode('the log cannot be read', error);
  } finally {
    await sources.close();
  }
}
