/** Searches files for text, as an auditor would: in their raw bytes, and in everything that is compressed or split. */
import { closeSync, openSync, readdirSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { batchesIn } from '../../../packages/log/storage/src/leveldb/level-log-file.js';
import {
  blockHandlesIn,
  entriesIn,
  TableFile,
} from '../../../packages/log/storage/src/leveldb/table-file.js';

/**
 * The files at or below `root` that contain any of the markers, as `MARKER in PATH`, with paths relative to `root`.
 * Backups and archives are neither compressed nor split within a value, so their raw bytes are enough.
 */
export function findMarkers(root: string, markers: readonly string[]): string[] {
  const names = statSync(root).isDirectory() ? namesBelow(root, '') : [''];
  return names.sort().flatMap((name) => {
    const contents = contentsOf(path.join(root, name));
    const found = markers.filter((marker) => contents.some((bytes) => bytes.includes(marker)));
    return found.map((marker) => `${marker} in ${name}`);
  });
}

/** Unlike a recursive readdirSync(), it does not fail if a running process deletes a directory meanwhile. */
function namesBelow(root: string, directory: string): string[] {
  try {
    return readdirSync(path.join(root, directory)).flatMap((entry) => {
      const name = path.join(directory, entry);
      const isDirectory = statSync(path.join(root, name), { throwIfNoEntry: false })?.isDirectory();
      return isDirectory ? namesBelow(root, name) : [name];
    });
  } catch (error) {
    if (isNoFile(error)) return [];
    throw error;
  }
}

function contentsOf(file: string): Buffer[] {
  let raw: Buffer;
  try {
    raw = readFileSync(file);
  } catch (error) {
    if (isNoFile(error)) return [];
    throw error;
  }
  if (file.endsWith('.ldb')) return [raw, ...tableEntriesOf(file)];
  if (/\d\.log$/.test(file))
    return [raw, ...[...batchesIn(raw)].map(({ fragments }) => Buffer.concat(fragments))];
  return [raw];
}

/** All keys and values, including those that LevelDB's reads would hide. */
function tableEntriesOf(file: string): Buffer[] {
  const contents: Buffer[] = [];
  let fd: number | null = null;
  try {
    fd = openSync(file, 'r');
    const table = new TableFile(fd);
    for (const handle of blockHandlesIn(table.block(table.footer().index)))
      for (const { key, value } of entriesIn(table.block(handle))) contents.push(key, value);
  } catch (error) {
    // A table that is still being written has no footer yet.
    if (!isNoFile(error) && !/footer|too short/.test(String(error))) throw error;
  } finally {
    if (fd !== null) closeSync(fd);
  }
  return [Buffer.concat(contents)];
}

/** True for a directory, and for a file that a running process has just deleted. */
function isNoFile(error: unknown): boolean {
  const { code } = error as NodeJS.ErrnoException;
  return code === 'ENOENT' || code === 'EISDIR';
}
