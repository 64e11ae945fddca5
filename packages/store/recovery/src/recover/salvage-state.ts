/**
 * For disaster recovery: builds a new state (a replica's database of keys, leases and so on) from the intact records of
 * a damaged one. They have already been copied into the database `extracted` (extract-records.ts). A record's disk key
 * is a generation prefix, which identifies one copy of the state, followed by a KIND_ byte and the rest of the key.
 *
 * If the content hash in its head (the state's metadata record) shows that all current records are there, only the
 * history (earlier versions of keys) was damaged, and the new state is as good as an intact one. Otherwise records are
 * missing, and each record that is kept must be valid on its own:
 *
 * - A **key** is kept if its record is intact and no later change to it is known. If the newer record is lost, LevelDB
 *   may return the previous one, or a deleted key. The history reveals this, as far back as it goes.
 * - A **lease** gets its full TTL again. If its record is lost, it counts as expired, and its keys are removed as
 *   usual.
 * - A key with a **TTL** keeps its expiry time. Such keys are recounted, and their index is rebuilt.
 * - The keys that count against each auth **token**'s quota are recounted.
 * - An **erasure** is kept if its record is intact. An erased key that LevelDB returns again is dropped.
 * - An **idempotency key** is kept with its result.
 * - A **journal** (an application's append-only log, stored as numbered keys) continues far above all known sequence
 *   numbers (journal-table.ts), since its last one may be lost.
 * - All **sessions** are ended. A session stores the results of a client's writes to deduplicate retries. If a result
 *   were missing, a retry would be applied twice, and that cannot be ruled out. A client that uses such a session is
 *   notified that it has ended.
 */
import { clusterVersionOf, type Slot } from '@kvd/paxos';
import { type ClusterMs, type Revision, supports } from '@kvd/store-protocol';
import {
  decodeRevisions,
  emptyHead,
  expiresMsOf,
  ExpiryTable,
  FLUSHES_END,
  flushKey,
  GENERATION_MAX,
  generationOf,
  generationRanges,
  ErasureTable,
  MemoryIdempotencyTable,
  JournalTable,
  KIND_ERASURE,
  KIND_EXPIRY_SUMMARY,
  KIND_IDEMPOTENCY,
  KIND_JOURNAL,
  KIND_KEY,
  KIND_LEASE,
  KIND_REVISION,
  KIND_AUTH,
  leaseOf,
  LeaseTable,
  modRevisionOf,
  salvageResults,
  sequenceNumberIn,
  PREFIX_BYTES,
  currentRecordsRanges,
  readLease,
  AuthTable,
  STATE_HEAD_KEY,
  type StateHead,
  stateKey,
  StateRecords,
  decodeFlushRecord,
  decodeStateHeadRecord,
  userKey,
} from '@kvd/state';
import { keyBytes, keyText, type OrderedStore, type Pair, StoreError, verifyChecksum } from '@kvd/storage';
import { withoutHistory } from '../bootstrap/convert-snapshot.js';
import { type StateBuilder, writeState } from './state-builder.js';
import { scanRange, unreadableKey, unreadableRange } from './extract-records.js';

/** A sequence number above this comes from a key that a client wrote directly. No journal has to continue above it. */
const SEQUENCE_NUMBER_MAX = 10 ** 14;
/** Maximum number of lost keys that are listed. The others are only counted. */
const LISTED_LOST_KEYS_MAX = 1000;

export interface SalvagedState {
  readonly head: StateHead;
  /** Number of keys that the damaged state had; null if its head is lost. */
  readonly keysBefore: number | null;
  /** Number of keys that are known to be lost. */
  readonly lost: number;
  /** The lost keys in sort order, up to LISTED_LOST_KEYS_MAX. */
  readonly lostKeys: readonly Uint8Array[];
}

/** Writes a state into `directory` if only the history is damaged; returns null otherwise. */
export async function copyWithoutHistory(
  extracted: OrderedStore,
  directory: string,
): Promise<StateHead | null> {
  const head = headOf(extracted);
  if (head === null || !(await hasAllCurrentRecords(extracted, head))) return null;
  return writeState(directory, async (builder) => {
    for await (const pair of currentRecordsOf(extracted, head)) await builder.add(...stripPrefix(pair));
    // Keep `leader`, the highest ballot applied. The log will be replayed on this state, and batches with a lower
    // ballot must still have no effect.
    return { ...withoutHistory(head), leader: head.leader };
  });
}

async function* currentRecordsOf(extracted: OrderedStore, { generation }: StateHead): AsyncGenerator<Pair> {
  for (const range of currentRecordsRanges(generation)) yield* scanRange(extracted, range);
}

async function hasAllCurrentRecords(extracted: OrderedStore, head: StateHead): Promise<boolean> {
  const records = new StateRecords();
  try {
    for await (const pair of currentRecordsOf(extracted, head)) records.add(...stripPrefix(pair));
    records.finish();
    records.checkCurrent(head);
    return true;
  } catch (error) {
    if (error instanceof StoreError && error.kind === 'damaged') return false;
    throw error;
  }
}

/** Writes a state into `directory` from the undamaged records; returns null if there is no key among them. */
export async function salvageState(
  extracted: OrderedStore,
  directory: string,
): Promise<SalvagedState | null> {
  const damagedHead = headOf(extracted);
  const salvager = new StateSalvager(
    extracted,
    damagedHead,
    damagedHead?.generation ?? (await largestGeneration(extracted)),
  );
  const head = await writeState(directory, (builder) => salvager.fill(builder));
  if (head.keys === 0) return null;
  const { lost } = salvager;
  const lostKeys = [...lost].sort().slice(0, LISTED_LOST_KEYS_MAX).map(keyBytes);
  // The surviving head may be from an earlier flush (write of the state to disk). Its key count is then outdated.
  const isHeadCurrent = damagedHead !== null && damagedHead.appliedThrough === head.appliedThrough;
  return { head, keysBefore: isHeadCurrent ? damagedHead.keys : null, lost: lost.size, lostKeys };
}

class StateSalvager {
  /** The keys that are known to be lost, as strings with one character per byte. */
  readonly lost = new Set<string>();
  /** The last change of each key, according to the revision records of the history. */
  private changes: ReadonlyMap<string, Change> = new Map();
  private readonly leases = new LeaseTable();
  private readonly expiry = new ExpiryTable();
  private readonly auth = new AuthTable();
  private readonly journals = new JournalTable();
  private readonly erasures = new ErasureTable();
  /** The highest sequence number among the remaining journal and queue entries. */
  private highestNumber = 0;
  /** The highest revision found so far, which becomes that of the new state. */
  private revision: Revision;

  constructor(
    private readonly extracted: OrderedStore,
    private readonly damagedHead: StateHead | null,
    private readonly generation: number,
  ) {
    this.revision = damagedHead?.revision ?? 0;
  }

  /** Adds every record that can be kept to the new state, and returns the head for that state. */
  async fill(builder: StateBuilder): Promise<StateHead> {
    const { damagedHead, generation, leases } = this;
    const latestIdempotencyMs = await this.keepMemoryIdempotency(builder);
    await this.keepPermissions(builder);
    await this.keepErasures(builder);
    const latestResultMs = await this.keepResults(builder);
    // Cluster time is the replicated clock by which leases expire. Without the head, use the latest known reading.
    const clusterMs = Math.max(damagedHead?.clusterMs ?? latestIdempotencyMs, latestResultMs);
    this.journals.disableEviction();
    for await (const pair of this.recordsOfKind(KIND_JOURNAL)) this.journals.load(...stripPrefix(pair));
    for await (const pair of this.recordsOfKind(KIND_LEASE)) regrantLease(leases, pair, clusterMs);
    for await (const pair of this.recordsOfKind(KIND_EXPIRY_SUMMARY)) this.expiry.load(...stripPrefix(pair));
    this.changes = await lastChanges(this.recordsOfKind(KIND_REVISION));
    await this.markExpectedKeysLost();
    await this.keepKeys(builder);
    const clusterVersion = clusterVersionOf(damagedHead?.configurations.at(-1)?.configuration);
    // Without the head the cluster version is unknown, and the entries may be the only evidence of journals.
    const hasJournalEntriesWithoutHead = damagedHead === null && this.highestNumber > 0;
    if (supports(clusterVersion, 'journals') || this.journals.size > 0 || hasJournalEntriesWithoutHead)
      this.journals.skipPastLostNumbers(this.highestNumber);
    // Write the records of the rebuilt tables. 0 is the flush number that the records carry.
    for (const table of [leases, this.journals, this.auth, this.expiry])
      for (const { key, value } of table.takeChanges(0)) if (value !== null) await builder.add(key, value);
    const { revision } = this;
    return {
      ...withoutHistory({ ...(damagedHead ?? emptyHead(generation)), revision }),
      appliedThrough: Math.max(damagedHead?.appliedThrough ?? 0, await lastFlush(this.extracted)),
      clusterMs,
      // No other replica has this state, so the running hash, by which replicas compare states, starts over.
      runningHash: builder.contentHash(),
    };
  }

  /** Keeps the permissions. Without them, any client could read protected keys. */
  private async keepPermissions(builder: StateBuilder): Promise<void> {
    const { auth } = this;
    for await (const pair of this.recordsOfKind(KIND_AUTH)) {
      auth.load(...stripPrefix(pair));
      // Quota accounts are not copied: keepKeys() recounts them.
      if (!AuthTable.isAccountKey(stripPrefix(pair)[0])) await builder.add(...stripPrefix(pair));
    }
    auth.enableIfTokensExist();
  }

  private async keepErasures(builder: StateBuilder): Promise<void> {
    for await (const pair of this.recordsOfKind(KIND_ERASURE)) {
      this.erasures.load(...stripPrefix(pair));
      await builder.add(...stripPrefix(pair));
    }
    this.revision = Math.max(this.revision, this.erasures.lastRevision);
  }

  /** Keeps the idempotency keys. Returns the time at which the newest one was stored. */
  private async keepResults(builder: StateBuilder): Promise<ClusterMs> {
    const { extracted, generation, erasures } = this;
    const { clusterMs, revision } = await salvageResults(
      {
        generation,
        erasures,
        scan: (range) => scanRange(extracted, range),
        get: (key) => extracted.get(key),
      },
      (key, record) => builder.add(key, record),
    );
    this.revision = Math.max(this.revision, revision);
    return clusterMs;
  }

  /** Like `keepResults()`, for the keys from before capability `stored-idempotency-keys`. */
  private async keepMemoryIdempotency(builder: StateBuilder): Promise<ClusterMs> {
    const table = new MemoryIdempotencyTable();
    for await (const pair of this.recordsOfKind(KIND_IDEMPOTENCY)) {
      if (table.isFull) break;
      table.load(...stripPrefix(pair));
      await builder.add(...stripPrefix(pair));
    }
    table.finishLoading();
    return table.latestMs;
  }

  /** Marks every key that should exist as lost. keepKeys then unmarks those that it finds. */
  private async markExpectedKeysLost(): Promise<void> {
    const { changes, lost } = this;
    for (const [key, { revision, isDelete }] of changes) {
      this.revision = Math.max(this.revision, revision);
      if (!isDelete && !this.erasures.isErased(key, revision)) lost.add(key);
    }
    // The extraction left a placeholder for each key whose record is damaged.
    for await (const [placeholderKey] of scanRange(this.extracted, unreadableRange(this.generation))) {
      const key = keyText(userKey(unreadableKey(placeholderKey)));
      if (changes.get(key)?.isDelete !== true) lost.add(key);
    }
  }

  private async keepKeys(builder: StateBuilder): Promise<void> {
    const { changes, leases, lost } = this;
    const countAgainstQuota = this.auth.accounts.startRecount();
    let expiringKeys = 0;
    for await (const pair of this.recordsOfKind(KIND_KEY)) {
      const key = keyText(userKey(pair[0]));
      const [unprefixedKey, record] = stripPrefix(pair);
      const revision = modRevisionOf(record);
      this.revision = Math.max(this.revision, revision);
      // The history shows a later change, so this record is outdated.
      if (revision < (changes.get(key)?.revision ?? 0)) continue;
      if (this.erasures.isErased(key, revision)) continue;
      const leaseId = leaseOf(record);
      // The key has a lease (0 means none), but the lease's record is lost.
      if (leaseId !== 0 && leases.get(leaseId) === undefined) {
        lost.add(key);
        continue;
      }
      leases.attach(leaseId, key);
      const { number: sequenceNumber } = sequenceNumberIn(key) ?? { number: 0 };
      if (sequenceNumber <= SEQUENCE_NUMBER_MAX)
        this.highestNumber = Math.max(this.highestNumber, sequenceNumber);
      lost.delete(key);
      countAgainstQuota(key, record);
      if (expiresMsOf(record) !== 0) expiringKeys += 1;
      await builder.add(unprefixedKey, record);
    }
    this.auth.accounts.writeChanged();
    this.expiry.recount(expiringKeys);
  }

  private recordsOfKind(kind: number): AsyncGenerator<Pair> {
    const firstKeyOfKind = (kindByte: number): Buffer => stateKey(this.generation, Buffer.of(kindByte));
    return scanRange(this.extracted, { gte: firstKeyOfKind(kind), lt: firstKeyOfKind(kind + 1) });
  }
}

/** Strips the generation prefix from a pair's key, because StateRecords takes unprefixed keys. */
const stripPrefix = ([key, record]: Pair): [unprefixedKey: Buffer, record: Buffer] => [
  key.subarray(PREFIX_BYTES),
  record,
];

function headOf(extracted: OrderedStore): StateHead | null {
  const record = extracted.get(STATE_HEAD_KEY);
  return record === undefined ? null : decodeStateHeadRecord(record).head;
}

interface Change {
  readonly revision: Revision;
  readonly isDelete: boolean;
}

/** The last known change of each key, by key string. */
async function lastChanges(revisions: AsyncIterable<Pair>): Promise<Map<string, Change>> {
  const changes = new Map<string, Change>();
  for await (const pair of revisions) {
    const [unprefixedKey, record] = stripPrefix(pair);
    for (const { revision, events } of decodeRevisions(
      unprefixedKey,
      verifyChecksum(unprefixedKey, record).body,
    ))
      for (const { key, kind } of events) changes.set(key, { revision, isDelete: kind === 'delete' });
  }
  return changes;
}

/**
 * Adds the record's lease to `leases` with its full TTL. A temporary table decodes the record. In the unprefixed key,
 * the lease id follows the kind byte, at offset 1.
 */
function regrantLease(leases: LeaseTable, pair: Pair, now: ClusterMs): void {
  const [unprefixedKey, record] = stripPrefix(pair);
  const decoded = new LeaseTable();
  decoded.loadLease(unprefixedKey, record);
  const lease = decoded.get(readLease(unprefixedKey, 1));
  if (lease === undefined) return;
  const { id, leaseId, ttlMs, owner } = lease;
  leases.grant(leaseId === undefined ? { id } : { id, leaseId }, { ttlMs, expiresMs: now + ttlMs, owner });
}

/**
 * The generation (the key prefix of one copy of the state) with the most keys. Without the head it is unknown which
 * generation is current, but one left by an unfinished snapshot install holds fewer keys.
 */
async function largestGeneration(extracted: OrderedStore): Promise<number> {
  const keyCounts = new Map<number, number>();
  for (const range of generationRanges(0, GENERATION_MAX))
    for await (const [key] of scanRange(extracted, range))
      if (key[PREFIX_BYTES] === KIND_KEY)
        keyCounts.set(generationOf(key), (keyCounts.get(generationOf(key)) ?? 0) + 1);
  const [fullest] = [...keyCounts].sort(([, a], [, b]) => b - a);
  return fullest?.[0] ?? 0;
}

/** The last slot of the latest flush whose flush record can be read; 0 if there is none. */
async function lastFlush(extracted: OrderedStore): Promise<Slot> {
  const flushes = { gte: flushKey(0), lt: FLUSHES_END, reverse: true };
  for await (const [key, record] of scanRange(extracted, flushes, 1)) return decodeFlushRecord(key, record);
  return 0;
}
