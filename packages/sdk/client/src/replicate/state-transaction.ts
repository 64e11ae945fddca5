/**
 * Changes the state of a replicated object atomically, at a cost that depends on what is accessed and not on the size
 * of the state. apply() works on drafts (draft.ts). commit() first validates all changes, and only then writes them.
 *
 * Rule: the state is unchanged by a JSON round trip, because other instances start from a snapshot. So undefined
 * properties are removed, -0 becomes 0, and later commands change a node with two parents separately in each place.
 */
import { KvdError } from '@kvd/store-protocol';
import { ArrayDraft, type DraftScope, ObjectDraft } from './draft.js';
import { copyObject, freezeTree, isNode, type JsonNode } from './json-tree.js';

// A draft ignores the target of its proxy, but Array.isArray() and console.log() look at it.
const OBJECT_TARGET = {
  [Symbol.for('nodejs.util.inspect.custom')](this: object): object {
    return Array.isArray(this) ? [...this] : { ...this };
  },
};
const ARRAY_TARGET = Object.assign([], OBJECT_TARGET);

export class StateTransaction implements DraftScope {
  /** The drafts, by their proxies. */
  private readonly drafts = new Map<object, ObjectDraft | ArrayDraft>();
  private readonly revokers: (() => void)[] = [];
  /** What replaces each draft or new object. Null while its children are being resolved. */
  private readonly resolved = new Map<object, object | null>();
  /** The nodes with several parents, which must be frozen (json-tree.ts). */
  private readonly shared: object[] = [];
  private readonly writes: (() => void)[] = [];
  /** The keys that lead to the value being resolved, for error messages. */
  private readonly path: (string | number)[] = [];

  draft(base: object): object {
    const isArray = Array.isArray(base);
    const draft = isArray ? new ArrayDraft(this, base) : new ObjectDraft(this, base as JsonNode);
    const { proxy, revoke } = Proxy.revocable<object>(isArray ? ARRAY_TARGET : OBJECT_TARGET, draft);
    this.drafts.set(proxy, draft);
    this.revokers.push(revoke);
    return proxy;
  }

  /**
   * Returns the new state for `root`, which is a draft or a new object. To roll back, do not call this.
   * @throws KvdError KVD_REJECTED: some part is not JSON. Nothing has changed
   */
  commit(root: object): object {
    const state = this.resolve('state', root) as object;
    for (const write of this.writes) write();
    for (const node of this.shared) freezeTree(node);
    for (const revoke of this.revokers) revoke();
    return state;
  }

  onCommit(write: () => void): void {
    this.writes.push(write);
  }

  resolve(key: string | number, value: unknown): unknown {
    if (typeof value === 'string' || typeof value === 'boolean' || value === null) return value;
    if (Number.isFinite(value)) return value === 0 ? 0 : value;
    this.path.push(key);
    if (!isNode(value)) this.reject(typeof value);
    let node = this.resolved.get(value);
    if (node === null) this.reject('it contains itself');
    if (node === undefined) {
      this.resolved.set(value, null);
      node = this.drafts.get(value)?.prepare() ?? this.adopt(value);
      this.resolved.set(value, node);
    } else this.shared.push(node);
    this.path.pop();
    return node;
  }

  /** Copies an object that the application has created, and may still hold. */
  private adopt(value: JsonNode): object {
    // Earlier releases accept any frozen object, and their snapshots hold its JSON form.
    if (Object.isFrozen(value)) return JSON.parse(JSON.stringify(value)) as object;
    const copy = Array.isArray(value)
      ? Array.from(value, (each, index) => this.resolve(index, each))
      : this.adoptObject(value);
    // If it is a constant of the program, a later command must not change it unnoticed.
    Object.freeze(value);
    return copy;
  }

  private adoptObject(object: JsonNode): JsonNode {
    const prototype: unknown = Object.getPrototypeOf(object);
    // Only plain objects are allowed, not instances of classes such as Date or Map.
    if (prototype !== null && Object.getPrototypeOf(prototype) !== null)
      this.reject(object.constructor?.name ?? 'object');
    const copy = copyObject(object);
    for (const key of Object.keys(copy)) {
      if (copy[key] === undefined) delete copy[key];
      else copy[key] = this.resolve(key, copy[key]);
    }
    return copy;
  }

  private reject(what: string): never {
    throw new KvdError('KVD_REJECTED', `${this.path.join('.')} is not JSON: ${what}`);
  }
}
