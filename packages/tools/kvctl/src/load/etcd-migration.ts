/**
 * Migrates keys and leases from etcd to kvd. It reads etcd page by page at a single revision, reads the same range from
 * kvd, and writes the differences. Rerunning the command therefore resumes an interrupted migration and catches up with
 * later changes in etcd. At the end, both stores are read again and compared.
 */
import { type Entry, type KvdClient, KvdError } from '@kvd/client';
import {
  isOutOfScope,
  KEY_BYTES_MAX,
  LEASE_TTL_MS_MAX,
  leaseNumber,
  prefixEnd,
  VALUE_BYTES_MAX,
} from '@kvd/store-protocol';
import { refused } from '../errors.js';
import { printable } from '../io/bytes.js';
import { KeySample } from './entry.js';
import type { ErasedKeys } from './erased-keys.js';
import { PutWindow } from './put-window.js';
import { QueuePuts } from './queue-puts.js';
import { type EtcdEntry, EtcdExhaustedError, type EtcdGateway } from './etcd-gateway.js';

/**
 * etcd limits a response by its number of keys, not by its size, and does not tell the size of a value. So a request
 * asks for few values: with etcd's default limit of 1.5 MiB for a value, a response has at most 48 MiB of them. Their
 * keys are listed first, in longer runs, because etcd counts all keys up to the end of a range for each request.
 */
const VALUES_PER_REQUEST = 32;
const KEYS_PER_LISTING = 1_024;
/** Responses are joined into pages of about this size, whose keys are compared and stored together. */
const PAGE_BYTES = 4 * 1024 * 1024;
const LEASE_CONCURRENCY = 16;

export interface EtcdMigrationOptions {
  readonly prefix: Uint8Array;
  /** Delete keys that etcd does not have. */
  readonly deletes: boolean;
  /** Options for each kvd operation. `reason` is recorded in the history. */
  readonly requestOptions: { readonly reason?: string; readonly timeoutMs: number };
  /** Stores the keys, except for those that have been erased. */
  readonly erasedKeys: ErasedKeys;
  readonly onPage?: (done: number, total: number) => void;
}

export class EtcdMigration {
  /** Number of keys in etcd at `revision`. */
  keys = 0;
  /** Number of keys that this run has written to kvd, or has skipped as erased. */
  private handled = 0;
  /** These two count the keys deleted and the leases granted. */
  deleted = 0;
  leases = 0;
  /** The etcd revision that all pages are read at. '0' (the latest) until the first response fixes it. */
  revision = '0';
  readonly tooLarge = new KeySample();
  /** The ids of the leases whose TTL is longer than kvd allows, and which were granted with its longest TTL. */
  readonly shortenedLeases = new Set<bigint>();
  /** Found by the comparison at the end: keys that are missing or have another value or lease in kvd. */
  readonly different = new KeySample();
  /** Found by the comparison at the end: keys that only kvd has. */
  readonly extra = new KeySample();
  /** Caches migrateLease() by etcd lease id: whether the lease was still alive in etcd, and so now exists in kvd. */
  private readonly leaseIsAlive = new Map<bigint, Promise<boolean>>();
  /**
   * The etcd ids of the migrated leases, by lease number. kvd identifies a lease by a 53-bit number derived from the id
   * (leaseNumber()), so two of etcd's 64-bit ids can collide. This map detects that.
   */
  private readonly etcdIdByLeaseNumber = new Map<number, bigint>();

  constructor(
    private readonly etcd: EtcdGateway,
    private readonly client: KvdClient,
    private readonly options: EtcdMigrationOptions,
  ) {}

  /** Number of keys that were skipped because they have been erased. */
  get erased(): number {
    return this.options.erasedKeys.skipped.count;
  }

  /** Number of keys that this run wrote to kvd. */
  get moved(): number {
    return Math.max(0, this.handled - this.erased);
  }

  /** @throws CliError, KvdError. Keys stored before the error are kept. */
  async run(): Promise<this> {
    try {
      await this.migrate();
      await this.compare();
      return this;
    } catch (error) {
      if (error instanceof Error && this.moved > 0)
        error.message += `. ${this.moved} keys were migrated; run the same command again to resume`;
      throw error;
    }
  }

  private async migrate(): Promise<void> {
    // A full migration copies all leases, even those without keys. With a prefix, a lease is copied when a key needs
    // it.
    if (this.options.prefix.length === 0) await this.migrateLeases();
    const queuePuts = new QueuePuts();
    for await (const difference of this.differences()) {
      await this.store(difference.missing, queuePuts);
      if (!this.options.deletes) continue;
      for (const { keyBytes } of difference.extra) {
        this.deleted += (await this.client.delete(keyBytes, this.options.requestOptions)).deleted;
      }
    }
    await queuePuts
      .store(this.options.erasedKeys, this.options.requestOptions)
      .finally(() => (this.handled += queuePuts.stored));
  }

  /** Verifies the migration by reading both stores again. */
  private async compare(): Promise<void> {
    // Ask etcd again: a key whose lease has expired since the migration is rightly missing from kvd.
    this.leaseIsAlive.clear();
    for await (const { missing, extra } of this.differences()) {
      for (const entry of missing) {
        const isLeftOut = isTooLarge(entry) || (await this.options.erasedKeys.isSkipped(entry));
        if (!isLeftOut && (await this.ensureLease(entry))) this.different.add(entry.key);
      }
      for (const { keyBytes } of extra) this.extra.add(keyBytes);
    }
  }

  /**
   * Compares the stores one etcd page at a time. `missing` are etcd's entries that kvd lacks or has with another value
   * or lease. `extra` are the entries that only kvd has.
   */
  private async *differences(): AsyncGenerator<{
    readonly missing: readonly EtcdEntry[];
    readonly extra: readonly Entry[];
  }> {
    const { prefix, onPage } = this.options;
    let from: Uint8Array = prefix;
    let keysSeen = 0;
    for (;;) {
      const {
        entries: keys,
        count,
        revision,
      } = await this.etcd.listKeys(prefix, from, KEYS_PER_LISTING, this.revision);
      if (this.revision === '0') this.revision = revision;
      // `count` is the number of keys from `from` on.
      const total = keysSeen + count;
      for await (const entries of this.pagesOf(keys)) {
        const to = keyAfter(entries.at(-1) as EtcdEntry);
        yield await this.differencesIn(entries, from, to);
        from = to;
        keysSeen += entries.length;
        onPage?.(keysSeen, total);
      }
      if (keys.length === 0 || keys.length >= count) break;
    }
    // kvd may have keys after the last one of etcd.
    yield await this.differencesIn([], from, null);
    this.keys = keysSeen;
  }

  /** Reads the values of the listed keys. No page is empty. */
  private async *pagesOf(keys: readonly EtcdEntry[]): AsyncGenerator<readonly EtcdEntry[]> {
    let page: EtcdEntry[] = [];
    let pageBytes = 0;
    for (let start = 0; start < keys.length; start += VALUES_PER_REQUEST) {
      const entries = await this.valuesOf(keys.slice(start, start + VALUES_PER_REQUEST));
      page.push(...entries);
      for (const { key, value } of entries) pageBytes += key.length + value.length;
      if (pageBytes < PAGE_BYTES) continue;
      yield page;
      page = [];
      pageBytes = 0;
    }
    if (page.length > 0) yield page;
  }

  /** Reads the values in two halves if they are too large for one response. */
  private async valuesOf(keys: readonly EtcdEntry[]): Promise<readonly EtcdEntry[]> {
    const [first, last] = [keys[0], keys.at(-1)] as [EtcdEntry, EtcdEntry];
    try {
      const entries = await this.etcd.entries(first.key, keyAfter(last), this.revision);
      if (entries.length === keys.length) return entries;
    } catch (error) {
      if (!(error instanceof EtcdExhaustedError) || keys.length === 1) throw error;
      const half = Math.ceil(keys.length / 2);
      return [...(await this.valuesOf(keys.slice(0, half))), ...(await this.valuesOf(keys.slice(half)))];
    }
    throw refused(`${this.etcd.name} sent other keys than it has listed for revision ${this.revision}`);
  }

  /**
   * Compares a page of etcd with kvd's keys from `from` to `to` (exclusive), or to the prefix's end if `to` is null.
   */
  private async differencesIn(entries: readonly EtcdEntry[], from: Uint8Array, to: Uint8Array | null) {
    const { prefix, requestOptions } = this.options;
    const kvdEntries = new Map<string, Entry>();
    const range = {
      ...(to === null ? { prefix, from } : { from, to }),
      timeoutMs: requestOptions.timeoutMs,
    };
    for await (const entry of this.client.scan(range)) kvdEntries.set(keyStringOf(entry.keyBytes), entry);
    const missing = entries.filter((entry) => {
      const keyString = keyStringOf(entry.key);
      const kvdEntry = kvdEntries.get(keyString);
      kvdEntries.delete(keyString);
      if (kvdEntry === undefined || kvdEntry.lease !== leaseNumber(entry.lease)) return true;
      return Buffer.compare(kvdEntry.value, entry.value) !== 0;
    });
    // kvd's own jobs and locks are not expected to be in etcd.
    const scope = { from: prefix, to: prefixEnd(prefix) };
    return {
      missing,
      extra: [...kvdEntries.values()].filter(({ keyBytes }) => !isOutOfScope(scope, keyBytes)),
    };
  }

  private async store(entries: readonly EtcdEntry[], queuePuts: QueuePuts): Promise<void> {
    // PutWindow runs many puts concurrently and records a failure. It was made for files, so it identifies an entry by
    // `line`, which here is the index in `entries`.
    const puts = new PutWindow(this.options.erasedKeys.target);
    const { requestOptions } = this.options;
    for (const [line, entry] of entries.entries()) {
      const { key, value, lease } = entry;
      if (isTooLarge(entry)) this.tooLarge.add(key);
      else if (lease === 0n && queuePuts.defer(entry)) continue;
      // A key whose lease has expired in the meantime is gone from etcd as well.
      else if (await this.ensureLease(entry)) {
        const options = lease === 0n ? requestOptions : { ...requestOptions, lease: leaseNumber(lease) };
        await puts.put({ key, value, line, isLeased: lease !== 0n }, options);
      }
      if (puts.failure !== null) break;
    }
    await puts.idle();
    this.handled += puts.stored;
    if (puts.failure === null) return;
    const { error, line } = puts.failure;
    if (error instanceof Error)
      error.message = `${printable(entries[line]?.key ?? Buffer.of())}: ${error.message}`;
    throw error;
  }

  /** True if the entry has no lease, or its lease is still alive in etcd. Also grants that lease in kvd if needed. */
  private async ensureLease({ lease }: EtcdEntry): Promise<boolean> {
    return lease === 0n || this.migrateLease(lease);
  }

  private async migrateLeases(): Promise<void> {
    const ids = await this.etcd.leases();
    const worker = async (): Promise<void> => {
      for (let id = ids.pop(); id !== undefined; id = ids.pop()) await this.migrateLease(id);
    };
    await Promise.all(Array.from({ length: LEASE_CONCURRENCY }, worker));
  }

  /** Grants a lease with the same id and its remaining TTL. Returns false if it has expired in etcd. */
  private migrateLease(id: bigint): Promise<boolean> {
    const isAlive = this.leaseIsAlive.get(id) ?? this.grant(id);
    this.leaseIsAlive.set(id, isAlive);
    return isAlive;
  }

  private async grant(id: bigint): Promise<boolean> {
    const lease = await this.etcd.lease(id);
    if (lease === null) return false;
    // The etcd lease that already has this lease number in kvd, if there is one.
    const ownerId = this.etcdIdByLeaseNumber.get(leaseNumber(id)) ?? id;
    if (ownerId !== id) {
      const bothIds = `${ownerId.toString(16)} and ${id.toString(16)}`;
      throw refused(
        `kvd cannot tell the leases ${bothIds} apart: revoke one of them in etcd, then run this again`,
      );
    }
    this.etcdIdByLeaseNumber.set(leaseNumber(id), id);
    if (lease.ttlMs > LEASE_TTL_MS_MAX) this.shortenedLeases.add(id);
    const ttlMs = Math.min(lease.ttlMs, LEASE_TTL_MS_MAX);
    const leftMs = Math.min(lease.leftMs, ttlMs);
    try {
      await this.client.lease.grant({ ...this.options.requestOptions, id, ttlMs, leftMs });
      this.leases += 1;
    } catch (error) {
      if (!(error instanceof KvdError)) throw error;
      // The lease already exists if this run or an earlier one has granted it.
      if (error.code !== 'KVD_LEASE_EXISTS') throw error;
    }
    return true;
  }
}

/** Appending a zero byte gives the smallest key after this one. */
const keyAfter = ({ key }: EtcdEntry): Uint8Array => Buffer.concat([key, Buffer.of(0)]);

const isTooLarge = ({ key, value }: EtcdEntry): boolean =>
  key.length > KEY_BYTES_MAX || value.length > VALUE_BYTES_MAX;

/** Converts a key to a string without loss, for use as a Map key. */
const keyStringOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString('latin1');
