/** Runs `kvctl inspect`. */
import { existsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { ArchiveDirectory, IDENTITY_FILE } from '@kvd/archive';
import { inspectLog, type LogInspection, storedEntries, type StoredEntriesOptions } from '@kvd/log-library';
import { KvdError } from '@kvd/store-protocol';
import { withScratchDirectory } from '../backup/scratch-directory.js';
import { EXIT, type ExitCode, refused, usage } from '../errors.js';
import { nameOf, openInput } from '../io/input.js';
import type { Output } from '../io/output.js';
import { identifyBackup } from './backups.js';
import { refuse } from './refusals.js';
import { damageLines, entryText, inspectionText, jsonOf } from './text.js';

interface InspectArgs {
  readonly path: string;
  readonly entries: boolean;
  readonly from: number | undefined;
  readonly scratch: string | undefined;
}

export async function inspect(out: Output, { path, entries, from, ...args }: InspectArgs): Promise<ExitCode> {
  if (from !== undefined && !entries) throw usage('--from needs --entries');
  if (path === '-' || statSync(path, { throwIfNoEntry: false })?.isDirectory() !== true) {
    const input = await openInput(path);
    if (entries)
      throw usage('--entries needs a data directory or an archive: a backup has a state, but no commands');
    const { isOfLog, bytes: backup } = await identifyBackup(input[Symbol.asyncIterator]());
    if (!isOfLog)
      throw refused(
        `${nameOf(path)} is not a backup of kvd/log that this release can read; ` +
          'for a backup of the key-value store, use kvctl snapshot status',
      );
    return printInspection(out, await inspectLog({ backup }).catch(refuse));
  }
  return withScratchDirectory(args.scratch, 'inspect', async (scratch) => {
    const isArchive =
      existsSync(join(path, IDENTITY_FILE)) ||
      (await new ArchiveDirectory(path).hasData().catch(() => false));
    const source = isArchive ? { archive: path } : { data: path, scratch };
    if (!entries) return printInspection(out, await inspectLog(source).catch(refuse));
    const failure = await printEntries(out, source, from);
    // The commands may be intact while another part is not.
    const found = await inspectLog(source).catch(refuse);
    if (failure !== null && found.damage.length === 0) refuse(failure);
    if (failure !== null) out.log(`kvctl: ${failure.message}`);
    for (const line of damageLines(found)) out.log(line);
    return exitCodeFor(found);
  });
}

async function printInspection(out: Output, found: LogInspection): Promise<ExitCode> {
  await out.result(found, inspectionText(found));
  return exitCodeFor(found);
}

const exitCodeFor = ({ damage }: LogInspection): ExitCode => (damage.length > 0 ? EXIT.negative : EXIT.done);

/** Continues after damaged commands where it can. Returns the KVD_STORAGE error that has ended the list, or null. */
async function printEntries(
  out: Output,
  source: StoredEntriesOptions<boolean>,
  from: number | undefined,
): Promise<KvdError | null> {
  try {
    for await (const entry of storedEntries({ ...source, from, unknownOutcomes: true }))
      await out.write(`${out.format === 'json' ? jsonOf(entry) : entryText(entry)}\n`);
    return null;
  } catch (error) {
    if (!(error instanceof KvdError) || error.code !== 'KVD_STORAGE') throw error;
    if (!('nextIndex' in error) || typeof error.nextIndex !== 'number') return error;
    out.log(`kvctl: ${error.message}`);
    return printEntries(out, source, error.nextIndex);
  }
}
