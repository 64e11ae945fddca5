/** Brings a new machine to an earlier state of a closed replica, an archive or a backup. */
import {
  checkMachine,
  type Machine,
  type Replay,
  type ReplayedEntry,
  replay,
  type ReplayTarget,
  type SlotSource,
} from '@kvd/machine';
import { checkOptionNames, KvdError } from '@kvd/protocol';
import { DiskFiles } from '../disk-files.js';
import { checkChunks, withBackupStream } from '../recovery/backup-stream.js';
import { ArchiveSource } from './archive-source.js';
import type { ReplayLogOptions } from './options.js';
import { Sources, withCode } from './sources.js';

const OPTION_NAMES = [
  'data',
  'archive',
  'backup',
  'machine',
  'toIndex',
  'toTimeMs',
  'skip',
  'onApplied',
  'scratch',
] as const;

/**
 * Brings a new machine to the state after a command. It starts from the latest of these that is not past the target, nor past
 * a command in `skip`: the directory's snapshot, the archive's base backups, the backup, the initial state.
 * No timer fires, no peer is contacted, and the sources are not changed.
 * If the target cannot be reached, the machine is not called, and the error names the indexes that can.
 *
 * @example
 * const replay = await replayLog({ data: 'data/ledger', machine: new Ledger(), skip: [4711] });
 * await restoreLog({ from: await replay.backup(), data: 'data/new' });
 *
 * @throws KvdError KVD_BAD_REQUEST: an option is unknown or invalid, the target follows the end of the source, `skip` names no
 *   command up to the target, or the machine's storage is not empty. KVD_COMPACTED: commands before the target are gone. KVD_WRONG_CLUSTER: the sources are of
 *   different histories. KVD_MACHINE_FAILED: the machine threw, or lacks a version. KVD_STORAGE: as for inspectLog(), or the
 *   backup or something that the target needs is damaged, the source cannot tell where the committed commands end, or `skip` needs an
 *   outcome that it lacks. An exception of `onApplied` is passed on.
 */
export async function replayLog<Command, Result, Event = unknown>(
  options: ReplayLogOptions<Command, Result, Event>,
): Promise<Replay<Command, Event>> {
  // JavaScript callers may pass no options at all.
  return withBackupStream(options?.backup, () =>
    replayFromSources(checkOptions(options as ReplayLogOptions)),
  ) as Promise<Replay<Command, Event>>;
}

function checkOptions(options: ReplayLogOptions): ReplayLogOptions {
  const {
    data,
    archive,
    backup,
    machine,
    skip = [],
    onApplied,
  } = checkOptionNames('replayLog()', options, OPTION_NAMES);
  if ((data ?? archive ?? backup) === undefined)
    throw badRequest('replayLog() needs data, backup or both, or an archive');
  if (data !== undefined && archive !== undefined) throw badRequest('give data or archive, not both');
  if (backup !== undefined) checkChunks('backup', backup);
  checkMachine(machine as Machine<never>);
  if (!Array.isArray(skip) || [...skip].some((index) => !Number.isSafeInteger(index) || index < 1))
    throw badRequest('skip must be an array of the indexes of commands, which are integers of at least 1');
  if (onApplied !== undefined && typeof onApplied !== 'function')
    throw badRequest('onApplied must be a function');
  return options;
}

function targetOf({ toIndex, toTimeMs }: ReplayLogOptions): ReplayTarget {
  if (toIndex !== undefined && toTimeMs !== undefined) throw badRequest('give toIndex or toTimeMs, not both');
  if (toIndex !== undefined) {
    if (Number.isSafeInteger(toIndex) && toIndex >= 0) return { type: 'index', index: toIndex };
    throw badRequest('toIndex must be an integer of at least 0');
  }
  if (toTimeMs === undefined) return { type: 'end' };
  if (Number.isFinite(toTimeMs) && toTimeMs >= 0) return { type: 'time', timeMs: toTimeMs };
  throw badRequest('toTimeMs must be a number of ms since 1970');
}

async function replayFromSources(options: ReplayLogOptions): Promise<Replay> {
  const { backup = null, machine, onApplied } = options;
  const skip = [...(options.skip ?? [])];
  const target = targetOf(options);
  const sources = new Sources(options.scratch);
  let isInCallback = false;
  const report = async (entry: ReplayedEntry): Promise<void> => {
    isInCallback = true;
    await onApplied?.(entry);
    isInCallback = false;
  };
  try {
    const source = await openSource(options, sources);
    const scratch = await DiskFiles.open(sources.createScratch());
    return await replay({
      source,
      backup,
      machine,
      target,
      skip,
      scratch,
      onApplied: onApplied ? report : null,
    });
  } catch (error) {
    throw isInCallback ? error : withCode('the log cannot be replayed', error);
  } finally {
    await sources.close();
  }
}

async function openSource({ data, archive }: ReplayLogOptions, sources: Sources): Promise<SlotSource | null> {
  if (archive !== undefined) return ArchiveSource.open(archive);
  return data === undefined ? null : (await sources.openDirectory(data)).replica;
}

function badRequest(problem: string): KvdError {
  return new KvdError('KVD_BAD_REQUEST', problem);
}
