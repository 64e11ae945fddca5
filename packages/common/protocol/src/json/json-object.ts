/**
 * Validates user-supplied JSON objects field by field. Missing, unknown or mistyped fields are rejected with
 * KVD_BAD_REQUEST, and the message gives the field's path.
 */
import { KvdError } from '../errors.js';

/** @throws KvdError KVD_BAD_REQUEST, always */
export function rejectField(path: string, message: string): never {
  throw new KvdError('KVD_BAD_REQUEST', `${path}: ${message}`);
}

export function readArray<T>(json: unknown, path: string, read: (item: unknown, path: string) => T): T[] {
  if (!Array.isArray(json)) return rejectField(path, 'must be an array');
  return json.map((item, index) => read(item, `${path}[${index}]`));
}

/**
 * Decodes the common variants of base64: with `+/` or `-_`, padded or not, on one line or many. Returns null for
 * anything else: Buffer.from() would skip unknown characters, and so turn a typo into a different key. A space within a
 * line is rejected too, because it may be a `+` that URL decoding has replaced.
 */
export function parseBase64(text: string): Uint8Array | null {
  const digits = text
    .split(/[\r\n]/)
    .map((line) => line.trim())
    .join('');
  const isBase64 = /^[A-Za-z0-9+/_-]*={0,2}$/.test(digits) && digits.replace(/=+$/, '').length % 4 !== 1;
  return isBase64 ? Buffer.from(digits, 'base64') : null;
}

/** A parsed JSON object under validation. Read each expected field, then call end() to reject all others. */
export class JsonObject {
  private readonly fields: Readonly<Record<string, unknown>>;
  private readonly unconsumed: Set<string>;

  /**
   * @param path Names the object in error messages, as in `then[2].put`
   * @param prefix Precedes the names of its fields in error messages
   */
  constructor(
    json: unknown,
    readonly path: string,
    private readonly prefix = `${path}.`,
  ) {
    if (typeof json !== 'object' || json === null || Array.isArray(json))
      rejectField(path, 'must be an object');
    this.fields = json as Readonly<Record<string, unknown>>;
    this.unconsumed = new Set(Object.keys(this.fields));
  }

  pathOf(name: string): string {
    return `${this.prefix}${name}`;
  }

  has(name: string): boolean {
    return Object.hasOwn(this.fields, name);
  }

  /** Is there a field `name` or `nameBase64`? */
  hasBytes(name: string): boolean {
    return this.has(name) || this.has(`${name}Base64`);
  }

  /** The value of a field; undefined when there is none. */
  peek(name: string): unknown {
    return this.has(name) ? this.fields[name] : undefined;
  }

  /** Returns the value as peek() does, and marks the field as consumed for end(). */
  take(name: string): unknown {
    this.unconsumed.delete(name);
    return this.peek(name);
  }

  /** The bytes of the field `name`, which is text, or `nameBase64`. */
  bytes(name: string): Uint8Array {
    const encoded = `${name}Base64`;
    if (this.has(name) && this.has(encoded))
      rejectField(this.pathOf(name), `cannot be combined with ${encoded}`);
    if (this.has(encoded)) {
      const text = this.take(encoded);
      const bytes = typeof text === 'string' ? parseBase64(text) : null;
      return bytes ?? rejectField(this.pathOf(encoded), 'must be base64');
    }
    if (!this.has(name)) rejectField(this.pathOf(name), `is missing (${name}, or ${encoded} for bytes)`);
    const text = this.take(name);
    if (typeof text !== 'string') return rejectField(this.pathOf(name), 'must be a string');
    // A lone surrogate has no UTF-8 encoding, and would become another character.
    if (!text.isWellFormed())
      rejectField(this.pathOf(name), `is not valid Unicode; use ${encoded} for arbitrary bytes`);
    return Buffer.from(text, 'utf8');
  }

  /** Reads a non-negative integer. */
  nonNegativeInteger(name: string): number {
    const value = this.take(name);
    if (Number.isSafeInteger(value) && (value as number) >= 0) return value as number;
    return rejectField(this.pathOf(name), this.has(name) ? 'must be a non-negative integer' : 'is missing');
  }

  /** Runs a check of a field's value, and adds the field's name to the error. */
  validate(name: string, check: () => void): void {
    try {
      check();
    } catch (error) {
      if (error instanceof KvdError) throw new KvdError(error.code, `${this.pathOf(name)}: ${error.message}`);
      throw error;
    }
  }

  /**
   * Rejects any field that was not consumed.
   * @param known The names of all valid fields, for the message
   */
  end(known: string): void {
    const [unknown] = this.unconsumed;
    if (unknown !== undefined)
      rejectField(this.pathOf(unknown.slice(0, 64)), `unknown field; expected one of: ${known}`);
  }
}
