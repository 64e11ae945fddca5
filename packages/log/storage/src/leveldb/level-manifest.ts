/**
 * Parses the MANIFEST file of a LevelDB database to find its live tables (SSTables), so that kvd can verify or copy
 * them without opening the database or taking its lock. The MANIFEST is a log of changes ("version edits") to the list
 * of tables (LevelDB's doc/log_format.md and db/version_edit.cc). "WAL file" means LevelDB's `NUMBER.log`.
 *
 * Tables that the MANIFEST does not list are ignored. An interrupted compaction leaves them half-written, and LevelDB
 * removes them on open.
 */
import { closeSync, openSync } from 'node:fs';
import { basename, join } from 'node:path';
import { damaged } from '../errors.js';
import { readFully, readText, withReadRetries } from '../read-retry.js';
import { hasChecksum, LevelByteReader } from './level-format.js';
import { levelLogFiles } from './level-log-file.js';

/** The valid content of the file CURRENT, which names the MANIFEST in use. */
const CURRENT_PATTERN = /^MANIFEST-\d{1,20}\n$/;
const BLOCK_BYTES = 32 * 1024;
/** The header of a fragment: checksum (4 bytes), length (2) and type (1). */
const HEADER_BYTES = 7;
/**
 * Fragment types. The file consists of blocks, and each record (version edit) is split into fragments so that none
 * crosses a block boundary. A record is one `full` fragment, or a sequence from a `first` to a `last` fragment.
 */
const FRAGMENT = { none: 0, full: 1, first: 2, last: 4 } as const;
/** Tags of the fields of a version edit. */
const EDIT_TAG = {
  comparator: 1,
  logNumber: 2,
  nextFileNumber: 3,
  lastSequence: 4,
  compactPointer: 5,
  deletedTable: 6,
  newTable: 7,
  previousLogNumber: 9,
} as const;

/**
 * Path of the MANIFEST. Its name is validated here, because LevelDB accepts any name in CURRENT.
 * @throws StoreError damaged
 */
export function manifestPathOf(directory: string): string {
  const current = readText('CURRENT', join(directory, 'CURRENT'), 'latin1');
  if (!CURRENT_PATTERN.test(current)) throw damaged('CURRENT does not name a MANIFEST');
  return join(directory, current.trimEnd());
}

export interface LiveTable {
  readonly name: string;
  readonly number: number;
  readonly level: number;
  /** The table's first key, including the sequence number that LevelDB appends. */
  readonly smallest: Buffer;
  /** Its last key, in the same form. */
  readonly largest: Buffer;
  readonly bytes: number;
}

export interface ManifestContents {
  readonly tables: readonly LiveTable[];
  /** WAL files with lower numbers have already been flushed to tables. */
  readonly firstLogNumber: number;
}

/**
 * File names of the live tables.
 * @throws StoreError damaged, or a file system error
 */
export function liveTables(directory: string): ReadonlySet<string> {
  return new Set(readManifest(directory).tables.map(({ name }) => name));
}

/**
 * Names of the WAL files that LevelDB replays on open.
 * @throws the same errors as readManifest
 */
export function liveLevelLogFiles(directory: string): readonly string[] {
  const { firstLogNumber } = readManifest(directory);
  return levelLogFiles(directory, firstLogNumber);
}

/** @throws StoreError damaged, or a file system error */
export function readManifest(directory: string): ManifestContents {
  const manifest = manifestPathOf(directory);
  try {
    const contents = { tables: new Map<number, LiveTable>(), firstLogNumber: 0 };
    for (const { record } of recordsOf(manifest, 0)) applyVersionEdit(contents, new LevelByteReader(record));
    return { tables: [...contents.tables.values()], firstLogNumber: contents.firstLogNumber };
  } catch (error) {
    // If another process opened the database in the meantime, it replaced the MANIFEST.
    if (manifestPathOf(directory) === manifest) throw error;
    return readManifest(directory);
  }
}

/**
 * Follows the MANIFEST of a database that this process has open. The file grows for as long as the database is open, so
 * each edit is read only once.
 */
export class ManifestFollower {
  private path = '';
  private offset = 0;
  private readonly contents = { tables: new Map<number, LiveTable>(), firstLogNumber: 0 };

  constructor(private readonly directory: string) {}

  /** Applies the new edits, and yields after each. @throws the same errors as readManifest */
  *advance(): Generator<void> {
    const path = manifestPathOf(this.directory);
    if (path !== this.path) {
      this.path = path;
      this.offset = 0;
      this.contents.tables.clear();
    }
    for (const { record, end } of recordsOf(path, this.offset)) {
      applyVersionEdit(this.contents, new LevelByteReader(record));
      this.offset = end;
      yield;
    }
  }

  /** @throws the same errors as readManifest */
  liveTables(): readonly LiveTable[] {
    Array.from(this.advance());
    return [...this.contents.tables.values()];
  }
}

/** Applies one version edit to `contents`. Fields that kvd does not need are read and discarded. */
function applyVersionEdit(
  contents: { readonly tables: Map<number, LiveTable>; firstLogNumber: number },
  edit: LevelByteReader,
): void {
  const { tables } = contents;
  while (!edit.isAtEnd) {
    const tag = edit.readVarint();
    switch (tag) {
      case EDIT_TAG.comparator:
        skipLengthPrefixed(edit);
        break;
      case EDIT_TAG.logNumber:
        contents.firstLogNumber = edit.readVarint();
        break;
      case EDIT_TAG.previousLogNumber:
      case EDIT_TAG.nextFileNumber:
      case EDIT_TAG.lastSequence:
        edit.readVarint();
        break;
      case EDIT_TAG.compactPointer:
        // Skip the level and the key.
        edit.readVarint();
        skipLengthPrefixed(edit);
        break;
      // A table that moves to another level is first deleted and then added.
      case EDIT_TAG.deletedTable:
        // Skip the level. The table's number follows.
        edit.readVarint();
        tables.delete(edit.readVarint());
        break;
      case EDIT_TAG.newTable: {
        const level = edit.readVarint();
        const number = edit.readVarint();
        const bytes = edit.readVarint();
        const smallest = edit.readBytes(edit.readVarint());
        const largest = edit.readBytes(edit.readVarint());
        const name = `${String(number).padStart(6, '0')}.ldb`;
        tables.set(number, { name, number, level, smallest, largest, bytes });
        break;
      }
      default:
        throw damaged(`the MANIFEST has a version edit with the unknown tag ${tag}`);
    }
  }
}

function skipLengthPrefixed(edit: LevelByteReader): void {
  edit.readBytes(edit.readVarint());
}

/**
 * The records from `offset` on, each with the offset of its end. Skips a final record that was truncated by a crash,
 * which is not corruption.
 */
function* recordsOf(
  path: string,
  offset: number,
): Generator<{ readonly record: Buffer; readonly end: number }> {
  let fragments: Buffer[] = [];
  let blockStart = offset - (offset % BLOCK_BYTES);
  for (const block of blocksOf(path, blockStart)) {
    for (const { type, content, end } of fragmentsOf(block, Math.max(0, offset - blockStart))) {
      if (type === FRAGMENT.full || type === FRAGMENT.first) fragments = [];
      fragments.push(content);
      if (type === FRAGMENT.full || type === FRAGMENT.last)
        yield { record: Buffer.concat(fragments), end: blockStart + end };
    }
    blockStart += BLOCK_BYTES;
  }
}

interface Fragment {
  readonly type: number;
  readonly content: Buffer;
  /** The offset of its end within its block. */
  readonly end: number;
}

function* fragmentsOf(block: Buffer, offset: number): Generator<Fragment> {
  for (let start = offset; start + HEADER_BYTES <= block.length;) {
    const length = block.readUInt16LE(start + 4);
    const type = block.readUInt8(start + 6);
    const end = start + HEADER_BYTES + length;
    // Space that was preallocated but not written, or only partly written.
    if ((type === FRAGMENT.none && length === 0) || (end > block.length && block.length < BLOCK_BYTES))
      return;
    if (end > block.length || !hasChecksum(block.subarray(start + 6, end), block.readUInt32LE(start)))
      throw damaged('the MANIFEST fails its checksum');
    yield { type, content: block.subarray(start + HEADER_BYTES, end), end };
    start = end;
  }
}

function* blocksOf(path: string, offset: number): Generator<Buffer> {
  const name = basename(path);
  const file = withReadRetries(name, () => openSync(path, 'r'));
  try {
    for (let start = offset; ; start += BLOCK_BYTES) {
      const block = Buffer.alloc(BLOCK_BYTES);
      const length = withReadRetries(name, () => readFully(file, block, start));
      yield block.subarray(0, length);
      if (length < BLOCK_BYTES) return;
    }
  } finally {
    closeSync(file);
  }
}
