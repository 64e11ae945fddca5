/**
 * Creates a LevelDB database with kvd's options, using the `level` package. Also declares the LevelDB methods that the
 * package's own types omit because its browser version lacks them.
 */
import { Level } from 'level';
import type { Durability } from '../durability.js';

export type Database = Level<Buffer, Buffer>;
export type Snapshot = ReturnType<Database['snapshot']>;

export interface LevelStoreOptions {
  /** If false, opening a directory without a database fails and leaves the directory unchanged. */
  readonly createIfMissing: boolean;
  readonly writeBufferBytes: number;
  readonly cacheBytes: number;
  readonly compression: boolean;
  /** Size of LevelDB's tables. Default: 2 MiB, as LevelDB's. */
  readonly tableBytes?: number;
  /** Skips unreadable data in a corrupt database. By default, unreadable data is an error. */
  readonly skipsCorruptData?: boolean;
  /** Default: the durability settings for this process's platform. */
  readonly durability?: Durability;
}

export interface CompactionApi {
  approximateSize(start: Buffer, end: Buffer): Promise<number>;
  compactRange(start: Buffer, end: Buffer): Promise<void>;
}

/**
 * Number of tables that LevelDB keeps open; this is the maximum it accepts. With fewer, it would constantly reopen
 * tables and reread their indexes. It uses at most a fifth of the process's file descriptor limit for this, and
 * memory-maps the first 1,000 tables (LevelDB's util/env_posix.cc).
 */
const OPEN_TABLES_MAX = 50_000;

/** The database opens automatically in the next tick, unless it is opened explicitly before then. */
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
