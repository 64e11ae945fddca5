/** Converts a key or a prefix to a range of keys. */

/** Returns the range that contains only this key. The next possible key is this key followed by a zero byte. */
export function rangeOfKey(key: Uint8Array): { readonly from: Uint8Array; readonly to: Uint8Array } {
  const to = new Uint8Array(key.length + 1);
  to.set(key);
  return { from: key, to };
}

/**
 * The upper bound of the keys that begin with `prefix`. Empty when there is none, which means no upper bound.
 */
export function prefixEnd(prefix: Uint8Array): Uint8Array {
  let length = prefix.length;
  while (length > 0 && prefix[length - 1] === 0xff) length -= 1;
  const end = Uint8Array.from(prefix.subarray(0, length));
  const last = end.length - 1;
  if (last >= 0) end[last] = (end[last] ?? 0) + 1;
  return end;
}
