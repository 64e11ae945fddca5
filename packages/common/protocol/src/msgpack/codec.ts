/**
 * Declarative MessagePack codecs. A table lists the fields of a value once, in wire order; the encoder, the decoder and
 * the field count are derived from it.
 *
 * For example, `record('point', { x: uint('x'), y: uint('y') })` encodes `{ x: 1, y: 2 }` as the array `[1, 2]`. Field
 * names are not written.
 */
import { KvdError } from '../errors.js';
import { MsgpackReader } from './msgpack-reader.js';
import { MsgpackWriter } from './msgpack-writer.js';

export interface Codec<T> {
  /**
   * How many MessagePack values the codec writes. A codec for several fields writes them directly into the enclosing
   * array, so its width is the number of those fields.
   */
  readonly width: number;
  write(out: MsgpackWriter, value: T): void;
  /**
   * Byte arrays are views of the input.
   * @throws KvdError with a code that depends on the reader's purpose
   */
  read(reader: MsgpackReader): T;
}

/** A codec for each field, in the order in which they are written. */
export type Fields<T> = { readonly [Name in keyof T]: Codec<T[Name]> };

interface Tagged {
  readonly type: string;
}

type FieldsOf<U extends Tagged, Type> = Omit<Extract<U, { readonly type: Type }>, 'type'>;

/**
 * The definition of a tagged union. Each `type` maps to [its number on the wire, its fields]. The number never changes.
 * The fields are a table or a handwritten codec; the latter is twice as fast, so puts and gets use one. A definition
 * may append its own data to the tuple, as requests.ts does with permissions; the codec ignores it.
 */
export type Variants<U extends Tagged> = {
  readonly [Type in U['type']]: readonly [
    number,
    Fields<FieldsOf<U, Type>> | Codec<Extract<U, { readonly type: Type }>>,
    ...unknown[],
  ];
};

/** The type that a codec, or a table of codecs, decodes to. It saves declaring the fields a second time. */
export type Decoded<C> =
  C extends Codec<infer T> ? T : { readonly [Name in keyof C]: C[Name] extends Codec<infer T> ? T : never };

/** The type that a Union of these variants decodes to. */
export type OneOf<V extends Record<string, readonly unknown[]>, Type extends keyof V = keyof V> = {
  [Each in Type]: { readonly type: Each } & Readonly<Decoded<V[Each][1]>>;
}[Type];

/** Makes a codec from two functions. `width` is the number of MessagePack values that `write` writes. */
export function codec<T>(
  write: (out: MsgpackWriter, value: T) => void,
  read: (reader: MsgpackReader) => T,
  width = 1,
): Codec<T> {
  return { width, write, read };
}

const writer = new MsgpackWriter();

/**
 * Encodes a standalone value. `bytesHint`: its approximate size, so that a large value is not copied as the buffer
 * grows.
 * @throws KvdError KVD_INTERNAL: the value cannot be encoded
 */
export function encodeAs<T>(valueCodec: Codec<T>, value: T, bytesHint = 0): Uint8Array {
  writer.begin(bytesHint);
  valueCodec.write(writer, value);
  return writer.finish();
}

/**
 * Decodes `bytes`, which hold this value and nothing else. `what` names the value in error messages.
 * @throws KvdError KVD_BAD_FRAME
 */
export function decodeAs<T>(valueCodec: Codec<T>, bytes: Uint8Array, what: string): T {
  const reader = new MsgpackReader(bytes);
  const value = valueCodec.read(reader);
  reader.end(what);
  return value;
}

/** Most fields are integers. A table reads and writes those itself, because V8 cannot inline a call that has many targets. */
class UintCodec implements Codec<number> {
  readonly width = 1;

  constructor(
    readonly what: string,
    readonly max: number,
  ) {}

  write(out: MsgpackWriter, value: number): void {
    out.uint(value);
  }

  read(reader: MsgpackReader): number {
    return reader.readUint(this.what, this.max);
  }
}

/** An integer from 0 to `max`. `what` identifies the value in error messages, here and in all codecs below. */
export function uint(what: string, max = Number.MAX_SAFE_INTEGER): Codec<number> {
  return new UintCodec(what, max);
}

export function bool(what: string): Codec<boolean> {
  return codec(
    (out, value) => out.bool(value),
    (reader) => reader.readBool(what),
  );
}

export function bin(what: string, bytesMax: number): Codec<Uint8Array> {
  return codec(
    (out, value) => out.bin(value),
    (reader) => reader.readBin(what, bytesMax),
  );
}

export function str(what: string, bytesMax: number): Codec<string> {
  return codec(
    (out, value) => out.str(value, bytesMax),
    (reader) => reader.readStr(what, bytesMax),
  );
}

/** Human-readable text. Longer text is truncated. */
export function message(what: string, bytesMax: number): Codec<string> {
  return codec(
    (out, value) => out.truncatedStr(value, bytesMax),
    (reader) => reader.readStr(what, bytesMax),
  );
}

/** A string enum, encoded as its index in `enumValues`. '' marks an unused index. */
export function stringEnum<W extends string>(what: string, enumValues: readonly (W | '')[]): Codec<W> {
  return codec(
    (out, value) => out.uint(enumValues.indexOf(value)),
    (reader) => (enumValues[reader.readUint(what)] || reader.refuse(`no such ${what}`)) as W,
  );
}

/** A value; null is written as nil. */
export function optional<T>(item: Codec<T>): Codec<T | null> {
  return codec(
    (out, value) => (value === null ? out.nil() : item.write(out, value)),
    (reader) => (reader.readNil() ? null : item.read(reader)),
  );
}

/** An array of at most `max` items. */
export function list<T>(what: string, max: number, item: Codec<T>): Codec<readonly T[]> {
  return codec(
    (out, values) => {
      out.array(values.length);
      for (const value of values) item.write(out, value);
    },
    (reader) => {
      const length = reader.readArrayHeader(max, what);
      const values: T[] = [];
      for (let i = 0; i < length; i += 1) values.push(item.read(reader));
      return values;
    },
  );
}

/** For an immutable value that seldom changes. While it stays the same, its bytes are only copied or compared. */
export function memoized<T extends object>(inner: Codec<T>): Codec<T> {
  const ownWriter = new MsgpackWriter(false, Buffer.allocUnsafeSlow(0));
  const encode = (value: T): { readonly value: T; readonly bytes: Uint8Array } => {
    ownWriter.begin();
    inner.write(ownWriter, value);
    return { value, bytes: ownWriter.finish() };
  };
  let last: ReturnType<typeof encode> | undefined;
  return codec(
    (out, value) => {
      if (last === undefined || last.value !== value) last = encode(value);
      out.raw(last.bytes);
    },
    (reader) => {
      if (last === undefined || !reader.skipIfNext(last.bytes)) last = encode(inner.read(reader));
      return last.value;
    },
    inner.width,
  );
}

/** Fields that are inlined into the enclosing array. */
export function fields<T extends object>(table: Fields<T>): FieldsCodec<T> {
  return new FieldsCodec<T>(table);
}

/** An array of exactly these fields. */
export function record<T extends object>(what: string, table: Fields<T>): Codec<Readonly<T>> {
  const inner = fields(table);
  return codec(
    (out, value) => {
      out.array(inner.width);
      inner.write(out, value);
    },
    (reader) => {
      reader.expectArray(inner.width, what);
      return inner.readInto(reader, {});
    },
  );
}

export class FieldsCodec<T extends object> implements Codec<T> {
  readonly width: number;
  private readonly names: readonly (keyof T)[];
  private readonly codecs: readonly Codec<T[keyof T]>[];

  /** @param type the tag that a decoded value gets, if it is a variant of a union */
  constructor(
    table: Fields<T>,
    private readonly type?: string,
  ) {
    this.names = Object.keys(table) as (keyof T)[];
    this.codecs = this.names.map((name) => table[name]);
    this.width = this.codecs.reduce((sum, { width }) => sum + width, 0);
  }

  write(out: MsgpackWriter, value: T): void {
    const { names, codecs } = this;
    for (let i = 0; i < names.length; i += 1) {
      const field = value[names[i] as keyof T];
      if (codecs[i] instanceof UintCodec) out.uint(field as number);
      else codecs[i]?.write(out, field);
    }
  }

  read(reader: MsgpackReader): T {
    return this.readInto(reader, this.type === undefined ? {} : { type: this.type });
  }

  /** Reads the fields into `target`, and returns `target`. */
  readInto(reader: MsgpackReader, target: object): T {
    const { names, codecs } = this;
    const value = target as T;
    for (let i = 0; i < names.length; i += 1) {
      const each = codecs[i];
      const field = each instanceof UintCodec ? reader.readUint(each.what, each.max) : each?.read(reader);
      value[names[i] as keyof T] = field as T[keyof T];
    }
    return value;
  }
}

/** The codec of one type of a union. */
interface Variant<U extends Tagged> {
  readonly number: number;
  /** How many values its array has. */
  readonly length: number;
  readonly fields: Codec<U>;
}

/** A tagged union. Each value is an array of its type number and its fields. */
export class Union<U extends Tagged> implements Codec<U> {
  readonly width = 1;
  private readonly byType = new Map<string, Variant<U>>();
  private readonly byNumber: (Variant<U> | undefined)[] = [];
  private readonly lengthMax: number;
  private readonly typeName: string;

  /**
   * `what` names the union in error messages. `extraValueCount` is the number of values between the type number and
   * the fields. A caller that has such values uses begin() and readHead(), and writes and reads them itself.
   */
  constructor(
    private readonly what: string,
    variants: Variants<U>,
    extraValueCount = 0,
  ) {
    for (const [type, [number, table]] of Object.entries(variants) as [U['type'], [number, object]][]) {
      const fieldsCodec = typed<U>(type, table);
      const variant = { number, length: 1 + extraValueCount + fieldsCodec.width, fields: fieldsCodec };
      this.byType.set(type, variant);
      this.byNumber[number] = variant;
    }
    this.typeName = `${what} type`;
    this.lengthMax = Math.max(...[...this.byType.values()].map(({ length }) => length));
  }

  write(out: MsgpackWriter, value: U): void {
    this.begin(out, value).write(out, value);
  }

  read(reader: MsgpackReader): U {
    return this.readHead(reader).read(reader);
  }

  /**
   * Writes the beginning of an array: its length and the type's number. The caller then writes any extra values, and
   * the fields. Returns the codec for the fields.
   */
  begin(out: MsgpackWriter, value: U): Codec<U> {
    const variant = this.byType.get(value.type);
    if (variant === undefined) throw new KvdError('KVD_INTERNAL', `no ${this.what} is a '${value.type}'`);
    out.array(variant.length);
    out.uint(variant.number);
    return variant.fields;
  }

  /** Reads what begin() writes. Returns the codec for the fields. */
  readHead(reader: MsgpackReader): Codec<U> {
    const length = reader.readArrayHeader(this.lengthMax, this.what);
    const number = reader.readUint(this.typeName);
    const variant = this.byNumber[number];
    if (variant === undefined || variant.length !== length)
      return reader.refuse(`no ${this.what} has type ${number} and ${length} fields`);
    return variant.fields;
  }
}

/** The codec for the fields of one variant of a union. It adds the `type` tag to the decoded value. */
export function typed<U extends Tagged>(type: U['type'], table: object): Codec<U> {
  // A handwritten codec sets `type` itself.
  return 'read' in table ? (table as Codec<U>) : new FieldsCodec(table as Fields<U>, type);
}
