/**
 * The snapshots that `db.snapshot()` returns in kvd's implementation of the Level API (abstract-level). A snapshot is
 * just a revision to read at; neither the client nor the cluster holds any resources for it.
 */
import { AbstractSnapshot } from 'abstract-level';
import { LevelError } from './errors.js';

interface SnapshotOptions {
  /** What closes the snapshot: the database itself, or one of its sublevels. */
  readonly owner: unknown;
}

// The published types leave out the options of the constructor.
const Base = AbstractSnapshot as unknown as new (options: SnapshotOptions) => AbstractSnapshot;

export class KvdSnapshot extends Base {
  readonly #database: unknown;
  readonly #revision: Promise<number>;

  /** `revision` is fetched when the snapshot is made. If that fails, so does every read from the snapshot. */
  constructor(options: SnapshotOptions, database: unknown, revision: Promise<number>) {
    super(options);
    this.#database = database;
    this.#revision = revision;
    // Reads from the snapshot throw the error. This handler prevents an unhandled rejection if nothing is ever read.
    revision.catch(() => undefined);
  }

  /** @throws LevelError LEVEL_NOT_SUPPORTED: the snapshot belongs to another database */
  static revisionOf(snapshot: unknown, database: unknown): Promise<number> {
    if (snapshot instanceof KvdSnapshot && snapshot.#database === database) return snapshot.#revision;
    throw new LevelError('LEVEL_NOT_SUPPORTED', 'the snapshot does not belong to this database');
  }
}
