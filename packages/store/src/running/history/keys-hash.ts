/**
 * One number for all keys with their values, which is the same on every replica at the same revision. It is the sum of
 * the records' hashes. The state has the present one and those of the latest revisions. For an earlier one, the records
 * of that time are read page by page, without their values.
 */
import { KvdError, type Revision, type ScanRequest } from '@kvd/protocol';
import type { Done } from '@kvd/replica';
import type { StateModel } from '../apply/model.js';
import { compareText, keyBytes } from '../../bytes/bytes.js';
import { Hash64 } from '../../bytes/content-hash.js';
import type { OrderedStore } from '../../database/ordered-store.js';
import { hashA, hashB } from '../state/kv-record.js';
import { refusalOf } from './refusal.js';
import { findRecords } from './scan.js';

export interface KeysHashQuery {
  /** Null: now. 0: before the first change. */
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

const ALL = { from: '', to: '' };
const EVERYTHING = {
  type: 'scan',
  timeoutMs: 0,
  consistency: 'stale',
  to: new Uint8Array(0),
  limit: 0,
  reverse: false,
  keysOnly: true,
  countOnly: true,
} as const;

/** Errors: KVD_COMPACTED or KVD_FUTURE_REVISION if the revision cannot be read, and those of the disk. */
export function hashKeys(
  store: OrderedStore,
  model: StateModel,
  { revision: asked, isWanted }: KeysHashQuery,
  done: Done<KeysHash>,
): void {
  const revision = asked ?? model.revision;
  const end = (error: Error | null, { hash }: { readonly hash: Hash64 }): void => {
    done(error, { hash: hash.toString(), revision, compactRevision: model.compactRevisionOf(ALL) });
  };
  const refused = refusalOf(model, revision, ALL);
  const { hash: present, hashes } = model.space;
  const known = revision === model.revision ? present.clone() : hashes.at(revision);
  const sum = { hash: known ?? new Hash64() };
  if (refused !== null || known !== undefined || revision === 0) {
    store.defer(() => end(refused, sum));
    return;
  }
  const readFrom = (from: string): void => {
    if (!isWanted()) return end(new KvdError('KVD_TIMEOUT', 'the hash was not ready in time'), sum);
    const request: ScanRequest = { ...EVERYTHING, from: keyBytes(from), revision };
    findRecords(store, model, request, (error, { items, end: next }) => {
      // If the revision was compacted meanwhile, that explains other errors.
      const failure = refusalOf(model, revision, ALL) ?? error;
      if (failure !== null) return end(failure, sum);
      for (const [key, record] of items)
        if (next === null || compareText(key, next) < 0) sum.hash.addHalves(hashA(record), hashB(record));
      if (next === null) end(null, sum);
      else readFrom(next);
    });
  };
  readFrom('');
}
