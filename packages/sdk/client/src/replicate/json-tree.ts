/**
 * How a replicated object holds its state: a tree of plain objects and arrays, each of which is frozen or mutable.
 *
 * Rule: everything below a frozen node is frozen. A mutable node has one parent, and the application has never seen it.
 * So a command may change a mutable node in place, and copies a frozen one first (copy-on-write, in draft.ts).
 */

/** An object or an array. */
export type JsonNode = Record<PropertyKey, unknown>;

export function isNode(value: unknown): value is JsonNode {
  return typeof value === 'object' && value !== null;
}

/** Unlike Object.isFrozen(), this does not visit every property. */
export function isMutable(node: object): boolean {
  return Object.isExtensible(node);
}

/** Freezes a tree, so that it can be shared. Subtrees that are already frozen cost nothing. */
export function freezeTree<T extends object>(root: T): T {
  const pending: object[] = [root];
  for (let node = pending.pop(); node !== undefined; node = pending.pop()) {
    if (!isMutable(node)) continue;
    // Object.values() is slower for a large object.
    const children = Array.isArray(node) ? node : Object.keys(node).map((key) => (node as JsonNode)[key]);
    for (const child of children) if (isNode(child)) pending.push(child);
    Object.freeze(node);
  }
  return root;
}

/** Assigns a property, even if it is called `__proto__`. */
export function setOwn(node: JsonNode, key: PropertyKey, value: unknown): void {
  if (key === '__proto__')
    Object.defineProperty(node, key, { value, writable: true, enumerable: true, configurable: true });
  else node[key] = value;
}

/** Returns a mutable shallow copy of an object. */
export function copyObject(object: JsonNode): JsonNode {
  const copy = (Object.getPrototypeOf(object) === null ? Object.create(null) : {}) as JsonNode;
  for (const key of Object.keys(object)) setOwn(copy, key, object[key]);
  return copy;
}
