/**
 * Computes a hash of all keys and their values, which is identical on every replica at the same revision. Like etcd's
 * HashKV, it lets replicas be compared. It is the sum of the records' hashes. The state holds the current hash and
 * those of recent revisions. For an earlier revision, the records as of that revision are read page by page, without
 * their values.
 */
import { KvdError, type Revision, type ScanRequest } from '@kvd/store-protocol';
import { Hash64, keyBytes, type Coroutine } from '@kvd/storage';
import type { StateModel } from '../apply/state-model.js';
import { PLAIN_SCAN } from './key-range.js';
import { hashA, hashB } from './kv-record.js';
import type { ScanItems } from './scan-stream.js';
import { findRecords } from './scan.js';

export interface KeysHashQuery {
  /** Null means the current revision, and 0 means before the first change. */
  readonly revision: Revision | null;
  /** Called before each page. If it returns false, the hash fails with KVD_TIMEOUT. */
  readonly isWanted: () => boolean;
}

export interface KeysHash {
  /** 16 hex digits. */
  readonly hash: string;
  readonly revision: Revision;
  readonly compactRevision: Revision;
}

const ALL_KEYS = { from: '', to: '' };

/** @throws KvdError KVD_COMPACTED or KVD_FUTURE_REVISION if the revision cannot be read; also disk errors */
export function* hashKeys(
  model: StateModel,
  { revision: requested, isWanted }: KeysHashQuery,
): Coroutine<KeysHash> {
  const revision = requested ?? model.revision;
  model.checkRevision(revision, ALL_KEYS);
  const { lastRevision: erasedAt } = model.erasures;
  // A hash that was recorded before an erasure includes the erased versions.
  const recent = revision >= erasedAt ? model.keySpace.recentHashes.at(revision) : undefined;
  const known = revision === model.revision ? model.keySpace.hash : recent;
  const hash = known ?? new Hash64();
  for (let from: string | null = ''; known === undefined && revision > 0 && from !== null;) {
    if (!isWanted()) throw new KvdError('KVD_TIMEOUT', 'timed out while hashing the keys');
    // `countOnly` allows the largest pages. The records, which contain their hashes, are still returned.
    const request: ScanRequest = { ...PLAIN_SCAN, from: keyBytes(from), keysOnly: true, countOnly: true };
    const { items, end }: ScanItems = yield* model.asOf(
      revision,
      ALL_KEYS,
      findRecords(model, request, revision),
    );
    for (const [key, record] of items)
      if (end === null || key < end) hash.addHalves(hashA(record), hashB(record));
    from = end;
  }
  // After an erasure during the read, some pages include the erased versions and some do not.
  if (model.erasures.lastRevision !== erasedAt) return yield* hashKeys(model, { revision, isWanted });
  return { hash: hash.toString(), revision, compactRevision: model.compactRevisionOf(ALL_KEYS) };
}
