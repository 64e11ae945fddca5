/**
 * The file `damage.json`, in which the archiver lists what it has found, and could not repair. The tools thereby know of
 * damage that they have not read, and an archiver that is started again counts nothing twice. Without the file, it is all found again.
 */
import type { Slot } from '@kvd/paxos';
import type { ArchiveDirectory } from './archive-directory.js';
import type { DamagedFile } from './read-archive.js';

const DAMAGE_RECORD = 'damage.json';

export interface RecordedFile extends DamagedFile {
  /** Tells the damaged file from one that has replaced it, such as an operator's intact copy. */
  readonly modifiedMs: number;
}

export interface DamageRecord {
  readonly files: readonly RecordedFile[];
  /** The first slot of each hole in the log. */
  readonly holes: readonly Slot[];
}

export async function readDamageRecord(directory: ArchiveDirectory): Promise<DamageRecord> {
  const { files, holes } = await directory.readJson(DAMAGE_RECORD);
  if (!Array.isArray(files) || !Array.isArray(holes)) return { files: [], holes: [] };
  return { files: await stillPresent(directory, files as RecordedFile[]), holes: holes as Slot[] };
}

export function writeDamageRecord(directory: ArchiveDirectory, record: DamageRecord): Promise<void> {
  if (record.files.length + record.holes.length === 0) return directory.remove([DAMAGE_RECORD]);
  return directory.writeJson(DAMAGE_RECORD, record);
}

/** Leaves out the files that have been deleted or replaced. */
export async function stillPresent(
  directory: ArchiveDirectory,
  files: readonly RecordedFile[],
): Promise<RecordedFile[]> {
  const present: RecordedFile[] = [];
  for (const file of files)
    if ((await directory.modifiedMs(file.name)) === file.modifiedMs) present.push(file);
  return present;
}
