/** Finds what an object holds besides the items or named fields that JSON and MessagePack encode, and would silently lose. */

/** Describes the loss, or returns null if there is none. It does not look into the object's fields. */
export function hiddenFieldsOf(value: object): string | null {
  const isEnumerable = (key: symbol): boolean => Object.prototype.propertyIsEnumerable.call(value, key);
  if (Object.getOwnPropertySymbols(value).some(isEnumerable)) return 'a field whose key is a symbol';
  if (!Array.isArray(value)) return null;
  // In any realm, only Array.prototype is an array itself.
  if (!Array.isArray(Object.getPrototypeOf(value))) return 'a subclass of Array';
  // Indexes come first, in ascending order.
  const lastKey = Object.keys(value).at(-1);
  const isIndex =
    lastKey === undefined || (Number(lastKey) < value.length && /^(?:0|[1-9]\d*)$/.test(lastKey));
  return isIndex ? null : 'an array with named fields';
}
