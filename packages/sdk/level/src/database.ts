/**
 * KvdLevel, a Level database that stores its data in a kvd cluster. It implements abstract-level's private methods
 * (https://github.com/Level/abstract-level, "Private API") on top of a kvd client (remote.ts). Every read of more than
 * one entry is made at one revision, which provides the snapshot guarantee of Level.
 */
import { CONNECT_OPTIONS, type ConnectOptions } from '@kvd/client';
import { checkValue } from '@kvd/store-protocol';
import { isUint8Array } from 'node:util/types';
import { type AbstractDatabaseOptions, AbstractLevel } from 'abstract-level';
import { type Format, fromBytes, type Encoded, toBytes } from './bytes.js';
import { Cursor } from './cursor.js';
import { LevelError } from './errors.js';
import { type Bounds, isEmpty, isWholeStore, Keyspace } from './keyspace.js';
import { OperationOrder } from './operation-order.js';
import { Remote, type Write } from './remote.js';
import { KvdSnapshot } from './snapshot.js';
import { type EncodedIteratorOptions, KvdIterator } from './iterator.js';
import { clearOneByOne } from './clear.js';

/**
 * Options of a KvdLevel: those of connect(), and abstract-level's `keyEncoding` and `valueEncoding`. Reads are always
 * linearizable.
 */
export interface KvdLevelOptions<K = string, V = string>
  extends Omit<ConnectOptions, 'consistency' | 'signal'>,
    Pick<AbstractDatabaseOptions<K, V>, 'keyEncoding' | 'valueEncoding'> {
  /**
   * Text (UTF-8) or bytes that all keys of the database begin with in the cluster; less than 4 KiB. Default:
   * none, and then every key outside `kvd/` belongs to the database. Databases can share a cluster if no
   * prefix begins with another one: end them with the same separator, as in 'users/' and 'orders/'.
   *
   * Without a prefix, `clear()` needs a range, and otherwise fails with LEVEL_NOT_SUPPORTED. Iterators
   * and `clear()` skip the keys below `kvd/`, unless their whole range lies there. The prefix counts toward the maximum
   * key length. The empty key can be used only in a database that has a prefix.
   */
  readonly prefix?: string | Uint8Array;
}

/** The maximum number of concurrent reads in one getMany(). */
const READ_CONCURRENCY = 1_024;

interface ReadOptions {
  readonly valueEncoding: Format;
  readonly snapshot?: unknown;
}

interface ClearOptions extends Bounds {
  readonly reverse: boolean;
  /** -1: no limit. */
  readonly limit: number;
  readonly snapshot?: unknown;
}

type BatchOperation =
  | { readonly type: 'put'; readonly key: Encoded; readonly value: Encoded }
  | { readonly type: 'del'; readonly key: Encoded };

/**
 * An abstract-level database on a kvd cluster. It opens and connects by itself. Its methods, such as `get()`, `put()`,
 * `batch()`, `iterator()` and `sublevel()`, are those of [abstract-level](https://github.com/Level/abstract-level),
 * which documents them.
 *
 *     const db = new KvdLevel({ endpoints: ['127.0.0.1:15000', '127.0.0.1:15001'], prefix: 'app/' });
 *     await db.put('a', '1');
 *     for await (const [key, value] of db.iterator({ gte: 'a' })) console.log(key, value);
 *     await db.close();
 *
 * It implements version 3 of abstract-level, and passes its public test suite. Several processes can share a database.
 * For new code, kvd's own client offers more, such as conditional writes and watches. In the repository,
 * `packages/sdk/level/examples` shows a secondary index that is kept consistent with its data.
 *
 * **Consistency.** Reads are linearizable. Concurrent writes can take effect in any order, so put writes that belong
 * together into one batch. As Level requires, a read never sees a write that the same database object starts after it.
 * Such a write waits until the read has determined its revision, which usually takes one round trip.
 *
 * **Snapshots.** A snapshot is a revision of the cluster, and costs no memory. This also applies to the implicit
 * snapshots of iterators, `getMany()` and `hasMany()`. Once its revision is compacted, reads fail with
 * LEVEL_SNAPSHOT_COMPACTED.
 *
 * **Batches.** A batch is one transaction. If it exceeds the limits of a transaction (docs/reference/LIMITS.md), the
 * whole batch is rejected with LEVEL_BATCH_TOO_LARGE. Of several operations on the same key, the last one wins.
 *
 * **Clearing a range.** `clear()` is atomic if the range is within the limit for one deletion. If the range is larger,
 * or you pass a `limit` or a `snapshot`, it deletes 1,024 keys at a time. If it fails partway, some of the keys are
 * already deleted.
 *
 * **Unsupported features.** `getSync()`, `createIfMissing: false` and `errorIfExists` are not supported. A database
 * does not have to be created. The TTL of a key can be neither set nor read.
 */
export class KvdLevel<K = string, V = string> extends AbstractLevel<Encoded, K, V> {
  readonly #connectOptions: ConnectOptions;
  /** Adds the database's prefix to keys and ranges. */
  readonly #keyspace: Keyspace;
  /**
   * Ensures that a read does not see a later write. `read()` runs an operation that later writes wait for. `write()`
   * waits for earlier reads. `track()` only makes close() wait for the operation.
   */
  readonly #operationOrder = new OperationOrder();
  /** The connection to the cluster. Null while the database is not open. */
  #remote: Remote | null = null;

  /**
   * Creates the database and starts to open it. Operations that are called meanwhile wait until it is open.
   *
   * @throws TypeError `endpoints` is missing
   */
  constructor(options: KvdLevelOptions<K, V>) {
    if (typeof options !== 'object' || options === null || options.endpoints === undefined)
      throw new TypeError('endpoints: expected at least one HOST:PORT');
    const { endpoints, prefix = '', ...levelOptions } = options;
    super(
      {
        encodings: { utf8: true, buffer: true, view: true },
        has: true,
        implicitSnapshots: true,
        explicitSnapshots: true,
        permanence: true,
        signals: { iterators: true },
      },
      // abstract-level passes these options on to users' hooks: all options except `endpoints` and `prefix`.
      levelOptions,
    );
    // Pick the options of the kvd client's connect(). The rest belong to abstract-level, or are for hooks.
    const clientOptions = Object.entries(levelOptions).filter(([name]) =>
      (CONNECT_OPTIONS as readonly string[]).includes(name),
    );
    this.#connectOptions = { name: 'kvd-level', ...Object.fromEntries(clientOptions), endpoints };
    if (typeof prefix !== 'string' && !isUint8Array(prefix))
      throw new TypeError('prefix: expected a string or a Uint8Array');
    this.#keyspace = new Keyspace(toBytes(prefix));
  }

  async _open(options: { createIfMissing: boolean; errorIfExists: boolean }): Promise<void> {
    if (!options.createIfMissing || options.errorIfExists) {
      const message =
        'createIfMissing: false and errorIfExists are not supported: a database on a cluster always exists';
      throw new LevelError('LEVEL_NOT_SUPPORTED', message);
    }
    this.#remote = await Remote.connect(this.#connectOptions);
  }

  async _close(): Promise<void> {
    await this.#operationOrder.idle();
    await this.#remote?.close();
    this.#remote = null;
  }

  async _get(key: Encoded, { valueEncoding, snapshot }: ReadOptions): Promise<Encoded | undefined> {
    const remote = this.#connected();
    const clusterKey = this.#keyspace.toClusterKey(key);
    const value = await this.#readOne(snapshot, (revision) => remote.get(clusterKey, revision));
    return value && fromBytes(value, valueEncoding);
  }

  async _getMany(
    keys: Encoded[],
    { valueEncoding, snapshot }: ReadOptions,
  ): Promise<(Encoded | undefined)[]> {
    const remote = this.#connected();
    const values = await this.#readMany(keys, snapshot, (key, revision) => remote.get(key, revision));
    return values.map((value) => value && fromBytes(value, valueEncoding));
  }

  async _has(key: Encoded, { snapshot }: Pick<ReadOptions, 'snapshot'>): Promise<boolean> {
    const remote = this.#connected();
    const clusterKey = this.#keyspace.toClusterKey(key);
    return this.#readOne(snapshot, (revision) => remote.has(clusterKey, revision));
  }

  async _hasMany(keys: Encoded[], { snapshot }: Pick<ReadOptions, 'snapshot'>): Promise<boolean[]> {
    const remote = this.#connected();
    return this.#readMany(keys, snapshot, (key, revision) => remote.has(key, revision));
  }

  async _put(key: Encoded, value: Encoded): Promise<void> {
    await this.#write([this.#toWrite({ type: 'put', key, value })]);
  }

  async _del(key: Encoded): Promise<void> {
    await this.#write([this.#toWrite({ type: 'del', key })]);
  }

  /**
   * Writes one transaction. A kvd transaction may change each key only once, so only the last operation on each key is
   * sent.
   */
  async _batch(operations: BatchOperation[]): Promise<void> {
    const writes = new Map<string, Write>();
    for (const operation of operations) {
      const write = this.#toWrite(operation);
      writes.set(Buffer.from(write.key).toString('latin1'), write);
    }
    await this.#write([...writes.values()]);
  }

  async _clear({ snapshot, reverse, limit, ...bounds }: ClearOptions): Promise<void> {
    const remote = this.#connected();
    const range = this.#keyspace.range(bounds);
    if (isEmpty(range)) return;
    if (isWholeStore(range))
      throw new LevelError(
        'LEVEL_NOT_SUPPORTED',
        'clear() would delete the keys of every program in the cluster, so nothing was done: give the database a prefix, or clear() a range',
      );
    await this.#operationOrder.track(async () => {
      // Without a limit or snapshot, try one range deletion. It returns false if the range is too large for that.
      const isWholeRange = limit < 0 && !isSnapshotSet(snapshot);
      if (isWholeRange && (await this.#operationOrder.write(() => remote.deleteRange(range)))) return;
      const revision = await this.#revision(snapshot);
      const entries = remote.scan({
        range,
        at: revision,
        reverse,
        keysOnly: true,
        limit: limitOrInfinity(limit),
      });
      await clearOneByOne(entries, (writes) => this.#write(writes));
    });
  }

  _iterator(options: EncodedIteratorOptions): KvdIterator<K, V> {
    const { reverse, limit, values, signal, snapshot } = options;
    const range = this.#keyspace.range(options);
    const scanOptions = { reverse, keysOnly: !values, limit: limitOrInfinity(limit), signal };
    const cursor = new Cursor(this.#connected(), this.#revision(snapshot, signal), { range, ...scanOptions });
    // Whether tsc needs this cast depends on the order in which it checks files, so keep it even if it looks redundant.
    return new KvdIterator(this as AbstractLevel<Encoded, K, V>, options, cursor, this.#keyspace);
  }

  _snapshot(options: { owner: unknown }): KvdSnapshot {
    return new KvdSnapshot(options, this, this.#revision(undefined));
  }

  /**
   * Returns the snapshot's revision, or else the current revision, which does not include writes that this database
   * starts later.
   */
  async #revision(snapshot: unknown, signal?: AbortSignal): Promise<number> {
    if (isSnapshotSet(snapshot)) return KvdSnapshot.revisionOf(snapshot, this);
    const remote = this.#connected();
    return this.#operationOrder.read(() => remote.revision(signal));
  }

  /** Runs `read` at the snapshot's revision. Without a snapshot it passes undefined, which reads the latest value. */
  #readOne<T>(snapshot: unknown, read: (revision: number | undefined) => Promise<T>): Promise<T> {
    if (!isSnapshotSet(snapshot)) return this.#operationOrder.read(() => read(undefined));
    return this.#operationOrder.track(async () => read(await KvdSnapshot.revisionOf(snapshot, this)));
  }

  /** Reads all keys at one revision. */
  #readMany<T>(
    keys: readonly Encoded[],
    snapshot: unknown,
    read: (key: Uint8Array, revision: number) => Promise<T>,
  ): Promise<T[]> {
    const clusterKeys = keys.map((key) => this.#keyspace.toClusterKey(key));
    return this.#operationOrder.track(async () => {
      const revision = await this.#revision(snapshot);
      const values: T[] = [];
      // Limits how many reads wait in the client at once.
      for (let offset = 0; offset < clusterKeys.length; offset += READ_CONCURRENCY) {
        const batch = clusterKeys.slice(offset, offset + READ_CONCURRENCY);
        values.push(...(await Promise.all(batch.map((key) => read(key, revision)))));
      }
      return values;
    });
  }

  #write(writes: readonly Write[]): Promise<void> {
    const remote = this.#connected();
    return this.#operationOrder.write(() => remote.write(writes));
  }

  /** @throws LevelError LEVEL_INVALID_KEY, LEVEL_INVALID_VALUE */
  #toWrite(operation: BatchOperation): Write {
    const key = this.#keyspace.toClusterKey(operation.key);
    if (operation.type === 'del') return { key, value: null };
    const value = toBytes(operation.value);
    try {
      checkValue(value);
    } catch (error) {
      throw new LevelError('LEVEL_INVALID_VALUE', (error as Error).message, error);
    }
    return { key, value };
  }

  #connected(): Remote {
    if (this.#remote === null) throw new LevelError('LEVEL_DATABASE_NOT_OPEN', 'Database is not open');
    return this.#remote;
  }
}

function isSnapshotSet(snapshot: unknown): boolean {
  return snapshot !== undefined && snapshot !== null;
}

function limitOrInfinity(limit: number): number {
  return limit < 0 ? Number.POSITIVE_INFINITY : limit;
}
