/** The option --erasures of the commands that restore old data: reads its file, and reports what was erased again. */
import { type Erasure, type JsonFields, KvdError, readErasure } from '@kvd/protocol';
import type { ReappliedErasures } from '@kvd/recovery';
import { optionalText, single } from '../cli/option-kinds.js';
import { refused, usage } from '../errors.js';
import { nameOf, openText, readLines } from '../io/input.js';

const LINE_BYTES_MAX = 1024 * 1024;

export const erasuresOption = single(
  optionalText('apply these erasures again; the file is the output of kvctl erasures -o json'),
);

/**
 * Reads and validates the whole file. Returns undefined if the option was not given.
 * @param otherInput the command's other input file, which cannot be stdin as well
 * @throws CliError usage: the file cannot be read; refused: it is malformed
 */
export async function readErasuresFile(
  file: string | undefined,
  otherInput?: string,
): Promise<readonly Erasure[] | undefined> {
  if (file === undefined) return undefined;
  if (file === '-' && otherInput === '-')
    throw usage('the backup and --erasures cannot both be read from stdin');
  const erasures: Erasure[] = [];
  for await (const { line, bytes } of readLines(openText(file), LINE_BYTES_MAX)) {
    try {
      // Invalid bytes must not be replaced: the erasure would then name another key.
      const text = new TextDecoder('utf-8', { fatal: true }).decode(bytes);
      if (text.trim() !== '') erasures.push(readErasure(JSON.parse(text), `line ${line}`));
    } catch (error) {
      const reason = error instanceof KvdError ? error.message : `line ${line} is not JSON`;
      throw refused(
        `${nameOf(file)} is not the output of kvctl erasures -o json: ${reason}; nothing was done`,
      );
    }
  }
  return erasures;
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
