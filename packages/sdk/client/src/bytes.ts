/**
 * Converts keys and values to bytes and builds key ranges. A range includes `from` and excludes `to`; an empty `to`
 * means no upper bound.
 */
import {
  type Bytes,
  checkKey,
  copyBytes,
  type KeyRange,
  KvdError,
  ownedBytes,
  toBytes,
  toRange,
} from '@kvd/store-protocol';

export { type Bytes, copyBytes, type KeyRange, ownedBytes, toBytes, toRange };

/**
 * Returns the range that contains only `key`, or else the range given by `prefix`, `from` and `to`. `operation` names
 * the call in the error message.
 * @throws KvdError KVD_BAD_REQUEST: neither or both are given
 */
export function toKeys(
  operation: string,
  bounds: { key?: Bytes; prefix?: Bytes; from?: Bytes; to?: Bytes },
): KeyRange {
  const { key } = bounds;
  const isRange = bounds.prefix !== undefined || bounds.from !== undefined || bounds.to !== undefined;
  if ((key === undefined) !== isRange) {
    const message = `${operation} needs a key, or some of prefix, from and to; { prefix: '' } means every key`;
    throw new KvdError('KVD_BAD_REQUEST', message);
  }
  return key === undefined ? toRange(bounds) : keyRange(toBytes(key));
}

/**
 * Returns the range that contains only this key.
 * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE
 */
export function keyRange(key: Uint8Array): KeyRange {
  checkKey(key);
  // The key followed by a zero byte is the next possible key.
  const to = new Uint8Array(key.length + 1);
  to.set(key);
  return { from: copyBytes(key), to };
}

export function utf8(bytes: Uint8Array): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength).toString('utf8');
}

export function isEmptyRange(range: KeyRange): boolean {
  return range.to.length > 0 && Buffer.compare(range.from, range.to) >= 0;
}
