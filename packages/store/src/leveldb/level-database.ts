/** Types for `level`. Its own leave out what browsers lack. */
import { Level } from 'level';
import type { Durability } from '../durability.js';

export type Database = Level<Buffer, Buffer>;
export type Snapshot = ReturnType<Database['snapshot']>;

export interface LevelStoreOptions {
  /** If false, a directory without a database is an error and stays as it is. */
  readonly createIfMissing: boolean;
  readonly writeBufferBytes: number;
  readonly cacheBytes: number;
  readonly compression: boolean;
  /** Size of LevelDB's tables. Default: 2 MiB, as LevelDB's. */
  readonly tableBytes?: number;
  /** Skips what cannot be read in a damaged database. Default: that is an error. */
  readonly passesOver?: boolean;
  /** Default: that of this process. */
  readonly durability?: Durability;
}

export interface Tables {
  approximateSize(start: Buffer, end: Buffer): Promise<number>;
  compactRange(start: Buffer, end: Buffer): Promise<void>;
}

/**
 * Number of tables that LevelDB keeps open, the most that it accepts. With fewer, it would open and close
 * tables all the time, and read their index each time. It uses at most a fifth of the process's file limit
 * for this, and maps the first 1,000 tables (LevelDB's util/env_posix.cc).
 */
const OPEN_TABLES_MAX = 50_000;

/** The database opens by itself in the next turn, unless it is opened before. */
export function databaseAt(location: string, options: LevelStoreOptions): Database {
  return new Level<Buffer, Buffer>(location, {
    keyEncoding: 'buffer',
    valueEncoding: 'buffer',
    createIfMissing: options.createIfMissing,
    writeBufferSize: options.writeBufferBytes,
    cacheSize: options.cacheBytes,
    compression: options.compression,
    maxOpenFiles: OPEN_TABLES_MAX,
    ...(options.tableBytes === undefined ? {} : { maxFileSize: options.tableBytes }),
  });
}
