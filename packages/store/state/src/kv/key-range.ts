/**
 * Ranges of user keys, in memory and on disk. In memory a key is a key string: one character per byte, so that strings
 * sort in byte order.
 */
import type { ScanRequest } from '@kvd/store-protocol';
import { type KeyRange, keyText } from '@kvd/storage';
import { generationPrefix, KIND_KEY, kindRange, kvKey } from '../persistence/state-records.js';

/** The key strings k with from <= k < to. An empty `to` means no upper bound. */
export interface KeyStringRange {
  readonly from: string;
  readonly to: string;
}

export function keyStringRangeOf({ from, to }: Pick<ScanRequest, 'from' | 'to'>): KeyStringRange {
  return { from: keyText(from), to: keyText(to) };
}

export function isInRange(key: string, { from, to }: KeyStringRange): boolean {
  return key >= from && (to === '' || key < to);
}

/** The range of disk keys that holds the records of these keys. `generation` selects the state (state-records.ts). */
export function diskRange(generation: number, { from, to }: KeyStringRange): KeyRange {
  const prefix = generationPrefix(generation);
  const { lt: end } = kindRange(generation, KIND_KEY, KIND_KEY);
  return { gte: kvKey(prefix, from), lt: to === '' ? end : kvKey(prefix, to) };
}

/** A local scan of all keys at the current revision. Other scan requests are derived from it. */
export const PLAIN_SCAN: ScanRequest = {
  type: 'scan',
  timeoutMs: 0,
  consistency: 'stale',
  from: new Uint8Array(0),
  to: new Uint8Array(0),
  limit: 0,
  keysOnly: false,
  countOnly: false,
  revision: 0,
  reverse: false,
};
