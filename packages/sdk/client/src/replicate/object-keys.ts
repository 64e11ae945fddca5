/**
 * The key layout of a replicated object (replicated.ts), and the format of its log entries. A replicated object is an
 * application-defined state machine. Each process has an instance of it, and applies the commands in the
 * object's log. That log is a journal: an append-only log stored as one key per entry. Snapshots of the state allow it
 * to be trimmed, and a manifest (the key `manifest`) points to the latest snapshot. No I/O.
 */
import { randomBytes } from 'node:crypto';
import {
  sortableDigits,
  journalPrefix,
  KvdError,
  op,
  type TxnOperation,
  writeJson,
} from '@kvd/store-protocol';
import type { CommandJson } from './machine.js';

/** The hash that the state had, shortly before a version entry, in the instance that wrote it. Earlier releases omit it. */
export interface StateHash {
  /** The index of the last log entry that the state includes. */
  readonly through: number;
  readonly hash: string;
}

/** An entry of the log. */
export type LogEntry =
  | ({ readonly type: 'command' } & CommandJson)
  /** This version of the application's apply() function is in effect from here on. */
  | { readonly type: 'version'; readonly version: number; readonly before?: StateHash }
  /**
   * A snapshot marker. The instance with the id `writer` takes a snapshot at this position. Every instance remembers
   * its own state here, to compare it with that snapshot.
   */
  | { readonly type: 'mark'; readonly writer: string };

/** Points to the current snapshot. */
export interface SnapshotManifest {
  readonly id: string;
  /** The index of the last log entry that the snapshot includes. */
  readonly through: number;
  /** The number of values that the snapshot is split into. */
  readonly parts: number;
  readonly bytes: number;
  /** The hash of the state in it. */
  readonly hash: string;
}

/** @throws KvdError KVD_LEVEL_TOO_LOW (version too low): the entry was written by a newer client, or is malformed */
export function parseEntry(text: string): LogEntry {
  let entry: Partial<LogEntry> | null = null;
  try {
    entry = JSON.parse(text) as Partial<LogEntry> | null;
  } catch {
    // Rejected below.
  }
  if (entry?.type === 'command' || entry?.type === 'version' || entry?.type === 'mark')
    return entry as LogEntry;
  throw new KvdError(
    'KVD_LEVEL_TOO_LOW',
    'the log has an entry that this client does not support',
    'not-done',
  );
}

/** Returns null if the text is not a valid manifest, which means that the key was written by hand. */
export function parseManifest(text: string): SnapshotManifest | null {
  try {
    const { id, through, parts, bytes, hash } = JSON.parse(text) as SnapshotManifest;
    const isManifest =
      [id, hash].every((each) => typeof each === 'string') &&
      [through, parts, bytes].every((each) => Number.isSafeInteger(each) && each >= 0);
    return isManifest ? { id, through, parts, bytes, hash } : null;
  } catch {
    return null;
  }
}

export class ObjectKeys {
  /** The name of the journal that holds the object's log. */
  readonly journal: string;
  /** The prefix of the log's entries, and of the manifest. */
  readonly log: string;
  /** The key that holds the SnapshotManifest. */
  readonly manifest: string;
  /**
   * The prefix under which each running instance has a key. The value is the highest version of apply() it supports.
   */
  readonly instances: string;
  /** A key that is rewritten whenever an instance joins, so that a transaction can check that none has joined. */
  readonly joinMarker: string;
  /** The prefix of the snapshots' parts. */
  readonly snapshots: string;

  /** @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE: the name is not a valid object name */
  constructor(name: string) {
    const prefix = `kvd/object/${name}/`;
    this.journal = `object/${name}`;
    this.log = journalPrefix(this.journal);
    this.manifest = `${this.log}head`;
    this.instances = `${prefix}copy/`;
    this.joinMarker = `${prefix}copy/entered`;
    this.snapshots = `${prefix}snapshot/`;
  }

  /**
   * Returns the operation that appends an entry to the log.
   * @throws KvdError KVD_BAD_REQUEST: the command is not JSON
   */
  append(entry: LogEntry): TxnOperation {
    return op.append(this.journal, writeJson(entry, ''));
  }

  /** Returns a new id for a snapshot that includes the log up to index `through`. Ids sort by that index. */
  newSnapshotId(through: number): string {
    return `${sortableDigits(through)}-${randomBytes(8).toString('hex')}`;
  }
}
