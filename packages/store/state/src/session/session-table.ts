/**
 * Client sessions, with the stored results that make retries safe. A client numbers the commands of its session, and a
 * repeated sequence number gets the stored result instead of being applied again (safety rule S8 of PROTOCOL.md). Each
 * command also carries the lowest number that the client still awaits, and the results below it are discarded.
 *
 * The table is part of the replicated state and depends only on the log. It is held in memory, and each flush (a
 * periodic write of the state to disk) writes what changed. Its limits are shared among owners, that is, auth tokens.
 *
 * On disk, results are stored in blocks of RESULTS_PER_BLOCK sequence numbers. Most results are discarded before a
 * flush. A block is rewritten only when it gains a result, so it may still contain discarded results, which loading
 * skips. An erasure has such blocks rewritten too (`redact()`).
 *
 * Records are loaded by their keys without the generation prefix (state-records.ts).
 */
import { crc32 } from 'node:zlib';
import {
  type ClusterMs,
  type CommandResult,
  encodeAs,
  UsageByOwner,
  MsgpackReader,
  MsgpackWriter,
  PRINCIPAL_BYTES_MAX,
  record,
  SESSION_IN_FLIGHT_MAX,
  SESSION_TTL_MS,
  type SessionId,
  SESSIONS_MAX,
  str,
  type TxnOperationResult,
  uint,
  withReserve,
} from '@kvd/store-protocol';
import {
  damaged,
  decodeBody,
  decodeRecord,
  Hash64,
  addChecksum,
  type StoreOp,
  verifyChecksum,
} from '@kvd/storage';
import { blockOf, resultKey, resultsKey, sessionKey, sessionOf } from '../persistence/state-records.js';
import { sortMap } from '../apply/table.js';
import { isWithinSharedLimit, type QuotaOwner } from '../auth/quota-owner.js';
import type { KeyStringRange } from '../kv/key-range.js';
import { ResultIndex } from './result-index.js';
import {
  counterKeysBytesOf,
  decodeStoredResult,
  encodeStoredResult,
  redacted,
  type StoredResult,
  valueKeysOf,
} from './stored-result.js';

const FIRST_SEQUENCE = 1;
const RESULTS_PER_BLOCK = 256;
/** The limit on stored results across all sessions. Further commands are rejected as overloaded. */
const RESULTS_MAX = 2_000_000;
/**
 * A session's activity is recorded at most once per this interval of cluster time, so that not every command modifies
 * its record. Sessions live this much longer than SESSION_TTL_MS, so none expires early.
 */
export const ACTIVITY_GRANULARITY_MS = 10_000;

export interface Session {
  readonly id: SessionId;
  /**
   * Identifies the auth token that opened the session. Without a token, this is the name that the client gave itself,
   * which is unchecked and may be empty. The limits call it the session's owner.
   */
  readonly principal: string;
  /** The last recorded activity, in cluster time (the replicated clock). */
  activeMs: ClusterMs;
  /** The lowest sequence number that the client still awaits. The results of lower ones have been discarded. */
  lowest: number;
  readonly results: Map<number, StoredResult>;
  /** Blocks with results that are not on disk yet. */
  readonly dirtyBlocks: Set<number>;
  /** Blocks that are on disk. */
  readonly diskBlocks: Set<number>;
  /** Results that are too large for a block, by sequence number. Each has its own record. */
  readonly largeResults: Map<number, { readonly bytes: number; onDisk: boolean }>;
  /** Size of all large results. */
  largeBytes: number;
  /** True once a flush has taken the session's record, so that removing the session must delete that record. */
  onDisk: boolean;
}

/** The size limit for an encoded result in a block. Only transaction results can be larger. */
const RESULT_BYTES_MAX = 2048;
/**
 * A transaction with at most this many operations, all of NUMERIC_RESULT_TYPES, has a result that fits within
 * RESULT_BYTES_MAX. Each of those types holds at most one 64-bit number. That leaves space for counter keys of this
 * total length.
 */
const FEW_RESULTS = 32;
const FEW_COUNTER_KEYS_BYTES = 1024;
const NUMERIC_RESULT_TYPES: ReadonlySet<TxnOperationResult['type']> = new Set([
  'put',
  'added',
  'deleted',
  'appended',
]);
/** The limit on the total size of large results across all sessions. */
const LARGE_RESULTS_BYTES_MAX = 64 * 1024 * 1024;
/** Above this fraction of either limit on results, sessions are paged out (session-pager.ts). */
const PAGING_THRESHOLD = 0.75;

const SESSION = record<Pick<Session, 'activeMs' | 'lowest' | 'principal'>>('session', {
  activeMs: uint('activity'),
  lowest: uint('lowest unanswered'),
  principal: str('principal', PRINCIPAL_BYTES_MAX),
});

const writer = new MsgpackWriter();

export class SessionTable {
  /** The sum of the hashes of all sessions and results. It is part of the hash that verifies the state's contents. */
  readonly hash = new Hash64();
  /** Ordered by recorded activity, so the first session expires first. */
  readonly sessions = new Map<SessionId, Session>();
  private readonly dirty = new Set<Session>();
  private readonly removed = new Map<SessionId, Session>();
  /** Keys of large results that the next flush has to delete. */
  private readonly largeKeysToDelete: Buffer[] = [];
  private readonly index = new ResultIndex<{ readonly session: Session; readonly sequence: number }>();
  /** Sessions whose blocks on disk may have discarded results that contain values. It differs among replicas. */
  private readonly withDiscardedValues = new Set<Session>();
  private resultCount = 0;
  private largeBytes = 0;
  private readonly sessionsByOwner = new UsageByOwner();
  private readonly resultsByOwner = new UsageByOwner();

  get size(): number {
    return this.sessions.size;
  }

  /** Number of sessions that a flush has to write or delete. */
  get dirtySize(): number {
    return this.dirty.size + this.removed.size;
  }

  mayOpen(quotaOwner: QuotaOwner): boolean {
    return isWithinSharedLimit(
      quotaOwner,
      this.sessionsByOwner.get(quotaOwner.owner),
      this.sessions.size,
      SESSIONS_MAX,
    );
  }

  /** True if there is room for a session from disk whose large results have this size. */
  mayPageIn(quotaOwner: QuotaOwner, largeBytes: number): boolean {
    const ownerResults = this.resultsByOwner.get(quotaOwner.owner);
    return (
      this.mayOpen(quotaOwner) &&
      isWithinSharedLimit(quotaOwner, ownerResults, this.resultCount, RESULTS_MAX) &&
      (largeBytes === 0 || this.largeBytes < LARGE_RESULTS_BYTES_MAX)
    );
  }

  get isShortOfResults(): boolean {
    return this.resultCount > PAGING_THRESHOLD * RESULTS_MAX;
  }

  get isShortOfLargeResults(): boolean {
    return this.largeBytes > PAGING_THRESHOLD * LARGE_RESULTS_BYTES_MAX;
  }

  /** How many of the owner's sessions are in memory. */
  countOf(owner: string): number {
    return this.sessionsByOwner.get(owner);
  }

  /** Closes all sessions of an owner that no longer exists. */
  closeAllOf(owner: string): void {
    if (this.sessionsByOwner.get(owner) === 0) return;
    for (const session of this.sessions.values()) if (session.principal === owner) this.remove(session);
  }

  get(id: SessionId): Session | undefined {
    return this.sessions.get(id);
  }

  open(id: SessionId, now: ClusterMs, principal = ''): Session {
    const session = newSession(id, now, FIRST_SEQUENCE, principal);
    this.insert(session);
    this.dirty.add(session);
    return session;
  }

  /** Records that the session was active, and moves it to the end of the expiry order. */
  touch(session: Session, now: ClusterMs): void {
    if (now - session.activeMs < ACTIVITY_GRANULARITY_MS) return;
    this.updateMetadata(session, now, session.lowest);
    this.sessions.delete(session.id);
    this.sessions.set(session.id, session);
  }

  /** Discards the results below `lowest`. */
  discardResultsBelow(session: Session, lowest: number): void {
    const previousLowest = session.lowest;
    if (lowest <= previousLowest) return;
    this.updateMetadata(session, session.activeMs, lowest);
    // Iterate over whichever is smaller: the range of sequence numbers, or the stored results.
    if (lowest - previousLowest <= session.results.size) {
      for (let sequence = previousLowest; sequence < lowest; sequence += 1)
        this.discardResult(session, sequence);
    } else {
      for (const sequence of session.results.keys())
        if (sequence < lowest) this.discardResult(session, sequence);
    }
  }

  /** True if there is capacity for one more result. */
  hasCapacity(session: Session, quotaOwner: QuotaOwner): boolean {
    if (session.results.size >= SESSION_IN_FLIGHT_MAX) return false;
    return isWithinSharedLimit(
      quotaOwner,
      this.resultsByOwner.get(session.principal),
      this.resultCount,
      RESULTS_MAX,
    );
  }

  /**
   * True if there is capacity for a large result. A session may use as much space as remains free, so a client that
   * does not acknowledge its results is rejected before others are. (Dynamic thresholds: Choudhury and Hahne, 1998)
   */
  hasCapacityForLargeResult(session: Session): boolean {
    return session.largeBytes < LARGE_RESULTS_BYTES_MAX - this.largeBytes;
  }

  store(session: Session, sequence: number, result: StoredResult): void {
    const largeBytes = largeBytesOf(result);
    if (largeBytes > 0) this.addLarge(session, sequence, largeBytes, false);
    else session.dirtyBlocks.add(blockNumberOf(sequence));
    this.addResult(session, sequence, result);
    this.dirty.add(session);
  }

  /** Replaces the results that contain a value of a key in the ranges. The next flush removes them from the records. */
  redact(ranges: readonly KeyStringRange[]): void {
    for (const [result, { session, sequence }] of this.index.find(ranges)) {
      this.discardResult(session, sequence);
      this.store(session, sequence, redacted(result));
    }
    // The keys of discarded results are no longer known, so their blocks are rewritten whatever the ranges are. Only a
    // session's first block needs that, because a flush deletes the earlier ones.
    for (const session of this.withDiscardedValues) {
      const firstBlock = blockNumberOf(session.lowest);
      if (session.diskBlocks.has(firstBlock)) session.dirtyBlocks.add(firstBlock);
      this.dirty.add(session);
    }
    this.withDiscardedValues.clear();
  }

  remove(session: Session): void {
    for (const sequence of session.results.keys()) this.discardResult(session, sequence);
    this.hash.subtract(metadataHash(session));
    this.sessions.delete(session.id);
    this.sessionsByOwner.add(session.principal, -1);
    this.dirty.delete(session);
    this.withDiscardedValues.delete(session);
    if (session.onDisk) this.removed.set(session.id, session);
  }

  /** Removes sessions that were inactive for too long. */
  expire(now: ClusterMs): void {
    for (const session of this.sessions.values()) {
      if (!isSessionExpired(session, now)) return;
      this.remove(session);
    }
  }

  /** Returns the changes since the last call, as store operations whose records carry the flush number `flush`. */
  takeChanges(flush: number): StoreOp[] {
    const ops: StoreOp[] = [];
    for (const session of this.removed.values()) {
      ops.push({ key: sessionKey(session.id), value: null });
      for (const block of session.diskBlocks) ops.push({ key: resultsKey(session.id, block), value: null });
    }
    for (const key of this.largeKeysToDelete) ops.push({ key, value: null });
    this.largeKeysToDelete.length = 0;
    for (const session of this.dirty) appendSessionWrites(session, flush, ops);
    this.removed.clear();
    this.dirty.clear();
    return ops;
  }

  /** Loads a session. All sessions must be loaded before results. @throws StoreError damaged */
  loadSession(unprefixedKey: Buffer, checksummed: Buffer): void {
    const { body } = verifyChecksum(unprefixedKey, checksummed);
    const { activeMs, lowest, principal } = decodeRecord(unprefixedKey, body, SESSION);
    const id = sessionOf(unprefixedKey);
    if (this.sessions.has(id) || this.sessions.size >= withReserve(SESSIONS_MAX))
      throw damaged(`session ${id} exists twice, or there are too many`);
    const session = newSession(id, activeMs, lowest, principal);
    session.onDisk = true;
    this.insert(session);
  }

  /** Loads a block of results. @throws StoreError damaged */
  loadResults(unprefixedKey: Buffer, checksummed: Buffer): void {
    const { body } = verifyChecksum(unprefixedKey, checksummed);
    const session = this.sessionOfResult(unprefixedKey);
    const block = blockOf(unprefixedKey);
    session.diskBlocks.add(block);
    decodeBody(unprefixedKey, body, (bytes) => {
      const reader = new MsgpackReader(bytes);
      const length = reader.readArrayHeader(2 * RESULTS_PER_BLOCK, 'results');
      for (let i = 0; i < length; i += 2) {
        const sequence = block * RESULTS_PER_BLOCK + reader.readUint('sequence', RESULTS_PER_BLOCK - 1);
        const result = decodeStoredResult(reader.readBin('result', RESULT_BYTES_MAX));
        if (sequence >= session.lowest) this.addResult(session, sequence, result);
        else if (valueKeysOf(result).length > 0) this.withDiscardedValues.add(session);
      }
      reader.end('results');
    });
  }

  /** Loads a large result. Its key has the sequence number in place of a block number. @throws StoreError damaged */
  loadResult(unprefixedKey: Buffer, checksummed: Buffer): void {
    const { body } = verifyChecksum(unprefixedKey, checksummed);
    const session = this.sessionOfResult(unprefixedKey);
    const sequence = blockOf(unprefixedKey);
    if (sequence < session.lowest || session.results.has(sequence))
      throw damaged(
        `result ${sequence} of session ${session.id} exists twice, or should have been discarded`,
      );
    const result = decodeBody(unprefixedKey, body, decodeStoredResult);
    this.addResult(session, sequence, result);
    this.addLarge(session, sequence, body.length, true);
  }

  /** Must be called after the last record has been loaded. Sorts the sessions by expiry. */
  finishLoading(): void {
    sortMap(this.sessions, ([, a], [, b]) => a.activeMs - b.activeMs || a.id - b.id);
  }

  /** The session of a stored result. @throws StoreError damaged */
  private sessionOfResult(unprefixedKey: Buffer): Session {
    const session = this.sessions.get(sessionOf(unprefixedKey));
    if (session !== undefined) return session;
    throw damaged(`there are results of session ${sessionOf(unprefixedKey)}, but no such session`);
  }

  private addResult(session: Session, sequence: number, result: StoredResult): void {
    session.results.set(sequence, result);
    if (result.type === 'txn') this.index.add(result, { session, sequence });
    this.resultCount += 1;
    this.resultsByOwner.add(session.principal, 1);
    this.hash.add(resultHash(session.id, sequence, result));
  }

  private insert(session: Session): void {
    this.sessions.set(session.id, session);
    this.sessionsByOwner.add(session.principal, 1);
    this.hash.add(metadataHash(session));
  }

  private updateMetadata(session: Session, activeMs: ClusterMs, lowest: number): void {
    this.hash.subtract(metadataHash(session));
    session.activeMs = activeMs;
    session.lowest = lowest;
    this.hash.add(metadataHash(session));
    this.dirty.add(session);
  }

  /** Accounts for a large result. `onDisk` is true if it was loaded from disk, and false if a flush has to write it. */
  private addLarge(session: Session, sequence: number, bytes: number, onDisk: boolean): void {
    session.largeResults.set(sequence, { bytes, onDisk });
    session.largeBytes += bytes;
    this.largeBytes += bytes;
  }

  private discardLargeResult(session: Session, sequence: number): void {
    const large = session.largeResults.get(sequence);
    if (large === undefined) return;
    session.largeResults.delete(sequence);
    session.largeBytes -= large.bytes;
    this.largeBytes -= large.bytes;
    if (large.onDisk) this.largeKeysToDelete.push(resultKey(session.id, sequence));
  }

  discardResult(session: Session, sequence: number): void {
    const result = session.results.get(sequence);
    if (result === undefined) return;
    session.results.delete(sequence);
    if (result.type === 'txn') {
      this.index.delete(result);
      const mayBeOnDisk = session.diskBlocks.has(blockNumberOf(sequence));
      if (mayBeOnDisk && valueKeysOf(result).length > 0) this.withDiscardedValues.add(session);
    }
    this.discardLargeResult(session, sequence);
    this.resultCount -= 1;
    this.resultsByOwner.add(session.principal, -1);
    this.hash.subtract(resultHash(session.id, sequence, result));
  }
}

export function isSessionExpired({ activeMs }: Pick<Session, 'activeMs'>, now: ClusterMs): boolean {
  return now - activeMs >= SESSION_TTL_MS + ACTIVITY_GRANULARITY_MS;
}

function blockNumberOf(sequence: number): number {
  return Math.floor(sequence / RESULTS_PER_BLOCK);
}

function newSession(id: SessionId, activeMs: ClusterMs, lowest: number, principal: string): Session {
  return {
    id,
    principal,
    activeMs,
    lowest,
    results: new Map(),
    dirtyBlocks: new Set(),
    diskBlocks: new Set(),
    largeResults: new Map(),
    largeBytes: 0,
    onDisk: false,
  };
}

/** Returns the size of a large result, or 0 for any other. Only transaction results can be large. */
export function largeBytesOf(result: StoredResult): number {
  if (result.type !== 'txn' || isKnownSmall(result)) return 0;
  const bytes = encodeStoredResult(result).length;
  return bytes > RESULT_BYTES_MAX ? bytes : 0;
}

/**
 * True if the result types alone show that the results are small. Encoding them would take longer than most commands
 * do.
 */
function isKnownSmall(result: Extract<CommandResult, { type: 'txn' }>): boolean {
  return (
    result.results.length <= FEW_RESULTS &&
    result.results.every(({ type }) => NUMERIC_RESULT_TYPES.has(type)) &&
    counterKeysBytesOf(result) <= FEW_COUNTER_KEYS_BYTES
  );
}

/** Appends to `ops` the writes that bring the session's records on disk up to date, and marks them as written. */
function appendSessionWrites(session: Session, flush: number, ops: StoreOp[]): void {
  const key = sessionKey(session.id);
  ops.push({ key, value: addChecksum(key, flush, encodeAs(SESSION, session)) });
  session.onDisk = true;
  const firstBlock = blockNumberOf(session.lowest);
  for (const block of session.diskBlocks) {
    if (block >= firstBlock) continue;
    ops.push({ key: resultsKey(session.id, block), value: null });
    session.diskBlocks.delete(block);
  }
  for (const block of session.dirtyBlocks) {
    if (block < firstBlock) continue;
    const blockKey = resultsKey(session.id, block);
    ops.push({ key: blockKey, value: addChecksum(blockKey, flush, encodeBlock(session, block)) });
    session.diskBlocks.add(block);
  }
  session.dirtyBlocks.clear();
  for (const [sequence, large] of session.largeResults) {
    const result = session.results.get(sequence);
    if (large.onDisk || result === undefined) continue;
    const largeKey = resultKey(session.id, sequence);
    ops.push({ key: largeKey, value: addChecksum(largeKey, flush, encodeStoredResult(result)) });
    large.onDisk = true;
  }
}

/** Encodes a block as a flat array: offset within the block, result, offset, result, and so on. */
function encodeBlock(session: Session, block: number): Uint8Array {
  const firstSequence = block * RESULTS_PER_BLOCK;
  const resultsByOffset: [number, StoredResult][] = [];
  for (let i = 0; i < RESULTS_PER_BLOCK; i += 1) {
    const result = session.results.get(firstSequence + i);
    if (result !== undefined && !session.largeResults.has(firstSequence + i))
      resultsByOffset.push([i, result]);
  }
  writer.begin();
  writer.array(2 * resultsByOffset.length);
  for (const [i, result] of resultsByOffset) {
    writer.uint(i);
    writer.bin(encodeStoredResult(result));
  }
  return writer.finish();
}

// The two functions below return this one object, because they run several times for every command. Each result is
// valid only until the next call. Their different seeds (`a`, `b`) keep session hashes and result hashes apart.
const scratch = new Hash64();

function metadataHash(session: Session): Hash64 {
  scratch.a = 1;
  scratch.b = 1;
  scratch.mix(session.id);
  scratch.mix(session.activeMs);
  scratch.mix(session.lowest);
  scratch.mix(session.principal === '' ? 0 : crc32(session.principal));
  return scratch;
}

function resultHash(session: SessionId, sequence: number, result: StoredResult): Hash64 {
  scratch.a = 2;
  scratch.b = 2;
  scratch.mix(session);
  scratch.mix(sequence);
  // The most frequent results are hashed without encoding them. For the others, adding 2^52 keeps the checksum apart
  // from any revision number.
  if (result.type === 'put') scratch.mix(result.revision);
  else if (result.type === 'txn' && result.results.length === 1 && result.results[0]?.type === 'appended') {
    // Fast path for a journal append, which may be as frequent as a put.
    scratch.mix(result.revision);
    scratch.mix(result.results[0].index);
  } else scratch.mix(crc32(encodeStoredResult(result)) + 2 ** 52);
  return scratch;
}
