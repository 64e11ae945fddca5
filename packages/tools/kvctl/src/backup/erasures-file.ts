/**
 * The saved list of erasures. `kvctl erasures --save` writes it. The commands that restore old data read it with
 * --erasures, say why it may be incomplete, and report what was erased again.
 */
import {
  type Erasure,
  erasureJson,
  type ExportedErasure,
  type JsonFields,
  KvdError,
  readErasure,
  timeJson,
} from '@kvd/store-protocol';
import { existsSync, realpathSync, statSync } from 'node:fs';
import { dirname } from 'node:path';
import type { ReappliedErasures, UnpurgedErasures } from '@kvd/recovery';
import { optionalText, single } from '../cli/option-kinds.js';
import type { Context } from '../context.js';
import { refused, usage } from '../errors.js';
import { AtomicFileWriter } from '../io/files.js';
import { nameOf, readLines } from '../io/input.js';

const LINE_BYTES_MAX = 1024 * 1024;

export const erasuresOption = single(
  optionalText('apply these erasures again; kvctl erasures --save writes the file'),
);

/**
 * Reads and validates the whole file. Returns undefined if the option was not given.
 * @param otherInput the command's other input file, which cannot be stdin as well
 * @throws CliError usage: the file cannot be read; refused: it is malformed
 */
export async function readErasuresFile(
  file: string | undefined,
  otherInput?: string,
): Promise<readonly ExportedErasure[] | undefined> {
  if (file === undefined) return undefined;
  if (file === '-' && otherInput === '-')
    throw usage('the backup and --erasures cannot both be read from stdin');
  const erasures: ExportedErasure[] = [];
  for await (const { line, text } of readLines(file, LINE_BYTES_MAX)) {
    try {
      if (text.trim() !== '') erasures.push(readErasure(JSON.parse(text), `line ${line}`));
    } catch (error) {
      const reason = error instanceof KvdError ? error.message : `line ${line} is not JSON`;
      throw refused(`${nameOf(file)} was not written by kvctl erasures --save: ${reason}; nothing was done`);
    }
  }
  return erasures;
}

/**
 * What the file of --save has so far.
 * @throws CliError usage, refused: erasures cannot be added to it
 */
export async function readSavedErasures(file: string): Promise<readonly ExportedErasure[]> {
  if (!existsSync(dirname(file))) throw usage(`cannot write ${file}: no such directory`);
  if (!existsSync(file)) return [];
  if (!statSync(file).isFile()) throw usage(`${file} is not a regular file`);
  return (await readErasuresFile(file)) ?? [];
}

/**
 * Adds the erasures to the file, which keeps all that it has, and is replaced atomically.
 * @throws CliError usage, refused: the file is unchanged
 */
export async function saveErasures(
  file: string,
  cluster: string,
  erasures: readonly Erasure[],
): Promise<{ readonly erasures: number; readonly added: number }> {
  const savedErasures = await readSavedErasures(file);
  const existing = existsSync(file) ? statSync(file) : undefined;
  const lines = new Map<string, string>();
  const add = (erasure: Erasure, clusterId: string | null): void => {
    const identity = JSON.stringify(erasureJson({ ...erasure, completedMs: null }, clusterId));
    lines.set(identity, `${JSON.stringify(erasureJson(erasure, clusterId))}\n`);
  };
  for (const saved of savedErasures) add(saved, saved.cluster);
  const savedCount = lines.size;
  for (const erasure of erasures) add(erasure, cluster);
  const writer = await AtomicFileWriter.open(existing ? realpathSync(file) : file, true, existing?.mode);
  try {
    await writer.write(Buffer.concat([...lines.values()].map((line) => Buffer.from(line))));
    await writer.commit();
  } finally {
    await writer.close();
  }
  return { erasures: lines.size, added: lines.size - savedCount };
}

/**
 * Says which erased values a restore may bring back, if `listed` is all that it knows of the erasures after its source.
 * No list can prove that it is complete, so there is always something to say.
 */
export function reportUnknownErasures(
  { out }: Pick<Context, 'out'>,
  listed: readonly Erasure[] | undefined,
): void {
  const defect = defectOf(listed);
  const latestMs = listed?.reduce((latest, { wallMs }) => Math.max(latest, wallMs), 0) ?? 0;
  out.log(
    defect === null
      ? `kvctl: the list of erasures ends at ${timeJson(latestMs)}; repeat any later erasure`
      : `kvctl: warning: ${defect}, so values that were erased after this copy was made may come back`,
  );
}

/**
 * Warns if an archive cannot tell what a later command has erased.
 * @throws ArchiveError, BackupError: the cause is an unusable file, and no list stands in for it
 */
export function checkUnpurgedErasures(
  { out }: Pick<Context, 'out'>,
  { obstacle }: UnpurgedErasures,
  listed: readonly Erasure[] | undefined,
): void {
  if (obstacle === null) return;
  const problem = `the archive cannot tell what was erased later (${obstacle.message})`;
  if (listed === undefined && obstacle.kind !== 'out-of-range') {
    obstacle.message = `this recovery point is intact, but ${problem}; nothing was done. Pass the saved list with --erasures, or an empty file to accept that erased values come back`;
    throw obstacle;
  }
  out.log(`kvctl: warning: ${problem}, so erased values may come back unless --erasures lists them`);
}

function defectOf(listed: readonly Erasure[] | undefined): string | null {
  if (listed === undefined) return 'no list of erasures was given with --erasures';
  if (listed.length === 0) return 'the list of erasures is empty, as a failed export would leave it';
  const ids = new Set(listed.map(({ id }) => id));
  for (let id = 1; id <= ids.size; id += 1) if (!ids.has(id)) return `the list lacks erasure ${id}`;
  return null;
}

/** The JSON fields and the lines of text that a restore adds to its output. Both are empty for undefined. */
export function reappliedOutput(reapplied: ReappliedErasures | undefined): {
  readonly fields: JsonFields;
  readonly lines: readonly string[];
} {
  if (reapplied === undefined) return { fields: {}, lines: [] };
  const { applied, erasedKeys, keptKeys, raisedFromVersion, requiredVersion } = reapplied;
  const lines = [`applied ${applied} erasures again, which erased ${erasedKeys} keys`];
  if (keptKeys > 0) lines.push(`kept ${keptKeys} keys that were written after their erasure`);
  if (raisedFromVersion !== null)
    lines.push(
      `raised the cluster version from ${raisedFromVersion} to ${requiredVersion}, which erasures require`,
    );
  return { fields: { erasures: { ...reapplied } }, lines };
}
