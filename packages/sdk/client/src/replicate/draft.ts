/**
 * A draft is the proxy through which apply() sees one object or array of the state. It buffers writes, so its base is
 * unchanged until the command commits (state-transaction.ts), and it costs only what is accessed.
 *
 * Earlier releases use Immer, which copies every object that a command changes. They may run beside this one, so a
 * draft must yield the same state, down to the order of keys. state-transaction.test.ts compares the two.
 */
import { copyObject, isMutable, isNode, type JsonNode, setOwn } from './json-tree.js';

type Key = string | symbol;

/** What a draft needs of its transaction. */
export interface DraftScope {
  /** Returns the proxy of a new draft. */
  draft(base: JsonNode): object;
  /** Validates the value of a property, and returns what the new state will hold for it. */
  resolve(key: string | number, value: unknown): unknown;
  /** Schedules a write for when the whole command has been validated. */
  onCommit(write: () => void): void;
}

abstract class BaseDraft implements ProxyHandler<object> {
  constructor(
    protected readonly scope: DraftScope,
    private readonly prototype: object | null,
  ) {}

  /** Returns the node that replaces the draft, and schedules the writes to it. */
  abstract prepare(): object;
  protected abstract hasOwn(key: Key): boolean;
  /** Reads a property that exists. */
  protected abstract read(key: Key): unknown;
  protected abstract write(key: Key, value: unknown): void;

  get(_: object, key: Key, proxy: object): unknown {
    if (this.hasOwn(key)) return this.read(key);
    return this.prototype === null ? undefined : Reflect.get(this.prototype, key, proxy);
  }

  set(_: object, key: Key, value: unknown, proxy: object): boolean {
    if (key === '__proto__' && this.prototype !== null && !this.hasOwn(key))
      return Reflect.set(this.prototype, key, value, proxy);
    this.write(key, value);
    return true;
  }

  has(_: object, key: Key): boolean {
    return this.hasOwn(key) || (this.prototype !== null && key in this.prototype);
  }

  getOwnPropertyDescriptor(_: object, key: Key): PropertyDescriptor | undefined {
    if (!this.hasOwn(key)) return undefined;
    return { value: this.read(key), writable: true, enumerable: true, configurable: true };
  }

  getPrototypeOf(): object | null {
    return this.prototype;
  }

  setPrototypeOf(): never {
    throw new TypeError('apply() cannot change a prototype in the state');
  }

  defineProperty(): never {
    throw new TypeError('apply() cannot define a property of the state: assign it instead');
  }

  preventExtensions(): never {
    throw new TypeError('apply() cannot freeze or seal the state');
  }
}

export class ObjectDraft extends BaseDraft {
  /** The values that were assigned, and the drafts of the children that were read. New keys are in insertion order. */
  private readonly values = new Map<Key, unknown>();
  /** A key stays here if it is assigned again, because it has lost its position. */
  private deleted: Set<Key> | undefined;

  constructor(
    scope: DraftScope,
    private readonly base: JsonNode,
  ) {
    super(scope, Object.getPrototypeOf(base) as object | null);
  }

  protected hasOwn(key: Key): boolean {
    return this.values.has(key) || (Object.hasOwn(this.base, key) && !this.deleted?.has(key));
  }

  protected read(key: Key): unknown {
    if (this.values.has(key)) return this.values.get(key);
    const value = this.base[key];
    if (!isNode(value)) return value;
    const child = this.scope.draft(value);
    this.values.set(key, child);
    return child;
  }

  protected write(key: Key, value: unknown): void {
    this.values.set(key, value);
  }

  deleteProperty(_: object, key: Key): boolean {
    this.values.delete(key);
    if (Object.hasOwn(this.base, key)) (this.deleted ??= new Set()).add(key);
    return true;
  }

  /** Object.keys() asks for every descriptor, so a child gets its draft only when it is read. */
  override getOwnPropertyDescriptor(target: object, key: Key): PropertyDescriptor | undefined {
    if (this.values.has(key) || !isNode(this.base[key]) || !this.hasOwn(key))
      return super.getOwnPropertyDescriptor(target, key);
    return {
      get: this.read.bind(this, key),
      // For an object that was cloned from these descriptors.
      set(value: unknown) {
        Object.defineProperty(this, key, { value, writable: true });
      },
      enumerable: true,
      configurable: true,
    };
  }

  ownKeys(): Key[] {
    const { base, deleted, values } = this;
    if (deleted === undefined && [...values.keys()].every((key) => Object.hasOwn(base, key)))
      return Object.keys(base);
    // An object puts integer keys first, so let one do the ordering.
    const ordered = copyObject(base);
    for (const key of deleted ?? []) delete ordered[key];
    for (const key of values.keys()) setOwn(ordered, key, null);
    return Reflect.ownKeys(ordered);
  }

  prepare(): object {
    const { base, deleted, scope } = this;
    const changes: [string, unknown][] = [];
    for (const [key, value] of this.values) {
      if (typeof key === 'symbol') continue;
      const next = value === undefined ? undefined : scope.resolve(key, value);
      if (next !== base[key] || deleted?.has(key)) changes.push([key, next]);
    }
    if (changes.length === 0 && deleted === undefined) return base;
    const node = isMutable(base) ? base : copyObject(base);
    scope.onCommit(() => {
      for (const key of deleted ?? []) delete node[key];
      for (const [key, value] of changes) {
        if (value === undefined) delete node[key];
        else setOwn(node, key, value);
      }
    });
    return node;
  }
}

/** A *position* is an index in the base. It is the index in the draft plus the number of elements shifted out. */
export class ArrayDraft extends BaseDraft {
  /** By position: the values that were assigned, and the drafts of the children that were read. */
  private readonly values = new Map<number, unknown>();
  /** Properties such as `list[-1]`. JSON omits them, so they last only for this command. */
  private strays: Map<Key, unknown> | undefined;
  private start = 0;
  private end: number;
  /** The base's elements from this position on were cut off. */
  private baseEnd: number;

  constructor(
    scope: DraftScope,
    private readonly base: unknown[],
  ) {
    super(scope, Array.prototype);
    this.end = base.length;
    this.baseEnd = base.length;
  }

  override get(target: object, key: Key, proxy: object): unknown {
    return key === 'shift' ? () => this.shift() : super.get(target, key, proxy);
  }

  /** The built-in shift() would move every element through the proxy, which makes a long queue slow. */
  private shift(): unknown {
    if (this.start === this.end) return undefined;
    const first = this.hasOwn('0') ? this.read('0') : undefined;
    this.values.delete(this.start);
    this.start += 1;
    return first;
  }

  /** Null if the key is not an array index. */
  private positionOf(key: Key): number | null {
    if (typeof key === 'symbol') return null;
    const index = Number(key) >>> 0;
    return String(index) === key ? this.start + index : null;
  }

  protected hasOwn(key: Key): boolean {
    const position = this.positionOf(key);
    if (position === null) return key === 'length' || this.strays?.has(key) === true;
    return position < this.baseEnd || this.values.has(position);
  }

  protected read(key: Key): unknown {
    const position = this.positionOf(key);
    if (position === null) return key === 'length' ? this.end - this.start : this.strays?.get(key);
    if (this.values.has(position)) return this.values.get(position);
    const value = this.base[position];
    if (!isNode(value)) return value;
    const child = this.scope.draft(value);
    this.values.set(position, child);
    return child;
  }

  protected write(key: Key, value: unknown): void {
    const position = this.positionOf(key);
    if (position !== null) {
      this.values.set(position, value);
      this.end = Math.max(this.end, position + 1);
    } else if (key === 'length') this.resize(Number(value));
    else if (Number.isNaN(Number.parseInt(String(key), 10)))
      throw new TypeError(`an array in the state cannot have the property '${String(key)}'`);
    else (this.strays ??= new Map()).set(key, value);
  }

  private resize(length: number): void {
    if (length !== length >>> 0) throw new RangeError('Invalid array length');
    const end = this.start + length;
    for (let position = end; position < this.end; position += 1) this.values.delete(position);
    this.end = end;
    this.baseEnd = Math.min(this.baseEnd, end);
  }

  deleteProperty(_: object, key: Key): boolean {
    this.write(key, undefined);
    return true;
  }

  override getOwnPropertyDescriptor(target: object, key: Key): PropertyDescriptor | undefined {
    if (key !== 'length') return super.getOwnPropertyDescriptor(target, key);
    return { value: this.read(key), writable: true, enumerable: false, configurable: false };
  }

  ownKeys(): Key[] {
    const indexes = Array.from({ length: this.end - this.start }, (_, index) => String(index));
    return [...indexes.filter((key) => this.hasOwn(key)), 'length', ...(this.strays?.keys() ?? [])];
  }

  prepare(): object {
    const { base, scope, start, end, baseEnd, values } = this;
    const changes: [number, unknown][] = [];
    for (const [position, value] of values) {
      if (position >= baseEnd) continue;
      const next = scope.resolve(position - start, value);
      if (next !== base[position]) changes.push([position - start, next]);
    }
    // A hole among the new elements reads as undefined, which resolve() rejects.
    for (let position = Math.max(start, baseEnd); position < end; position += 1)
      changes.push([position - start, scope.resolve(position - start, values.get(position))]);
    if (changes.length === 0 && start === 0 && end === base.length) return base;
    const node = isMutable(base) ? base : [...base];
    scope.onCommit(() => {
      node.length = baseEnd;
      if (start > 0) node.splice(0, start);
      for (const [index, value] of changes) node[index] = value;
    });
    return node;
  }
}
