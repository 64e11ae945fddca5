/**
 * The Protocol Buffers messages of kvd's etcd-compatible API, defined as tables of fields. One table yields a message's
 * TypeScript type, its binary encoding and its JSON form (message-json.ts). protobufjs reads and writes the wire format.
 * Names follow etcd's .proto files. For example:
 *
 *     define({ key: bytes(1), lease: int64(3) })    is    message { bytes key = 1; int64 lease = 3; }
 *
 * Throughout, the type parameter `Read` is the type of a decoded value, and `Written` the type accepted for encoding.
 *
 * An absent field has its default value: 0, false, empty, or null for a message. Default values are not encoded.
 */
import { messageOf } from '@kvd/store-protocol';
import protobuf, { type Long, type Reader, type Writer } from 'protobufjs/minimal.js';

/** Thrown when the bytes are not a valid message of the expected type. */
export class ProtoError extends Error {}

/** An etcd transaction nests at most 128 others, and each level takes two messages. */
const DEPTH_MAX = 300;

/** Messages are read by recursion, so their depth is limited. @throws ProtoError */
export function checkDepth(depth: number): void {
  if (depth > DEPTH_MAX) throw new ProtoError(`messages are nested more than ${DEPTH_MAX} levels deep`);
}

/** A 64-bit integer. Values beyond 2^53 are bigints. */
export type Int64 = number | bigint;

/** `number` and `int64` are both 64-bit varints, but a `number` is clamped to JavaScript's safe integer range. */
export type FieldKind = 'bytes' | 'string' | 'bool' | 'number' | 'int64' | 'enum' | 'packed' | 'message';

export interface Field<Read, Written = Read> {
  readonly number: number;
  readonly kind: FieldKind;
  readonly repeated: boolean;
  /** For a field that is a message: its type. */
  readonly messageType: (() => AnyMessage) | null;
  /** For an enum: its names by number. */
  readonly names: readonly string[];
  readonly defaultValue: Read;
  /** Used only for type inference. */
  readonly written?: Written;
}

type AnyField = Field<unknown>;
export type FieldTable = Readonly<Record<string, AnyField>>;
type ReadOf<F> = { readonly [K in keyof F]: F[K] extends Field<infer Read, unknown> ? Read : never };
type WrittenOf<F> = {
  readonly [K in keyof F]?: F[K] extends Field<unknown, infer Written> ? Written | undefined : never;
};

/** The type of a decoded message. */
export type MessageOf<T> = T extends Message<infer Read, unknown> ? Read : never;
/** The type of a message to encode (a draft). Fields that are left out are not sent. */
export type DraftOf<T> = T extends Message<unknown, infer Written> ? Written : never;

export type AnyMessage = Message<unknown, unknown>;

const WIRE = { varint: 0, bytes: 2 } as const;
const WIRE_TYPES: Readonly<Record<FieldKind, number>> = {
  bytes: WIRE.bytes,
  string: WIRE.bytes,
  packed: WIRE.bytes,
  message: WIRE.bytes,
  bool: WIRE.varint,
  number: WIRE.varint,
  int64: WIRE.varint,
  enum: WIRE.varint,
};
const EMPTY_BYTES = Buffer.alloc(0);
/** The shared default of all list fields. Decoding replaces it with a new array at the first element. */
const EMPTY_LIST: readonly never[] = [];

const field = <Read, Written = Read>(
  number: number,
  kind: FieldKind,
  defaultValue: Read,
  overrides: Partial<AnyField> = {},
): Field<Read, Written> =>
  ({ number, kind, repeated: false, messageType: null, names: [], ...overrides, defaultValue }) as Field<
    Read,
    Written
  >;

export const bytes = (number: number): Field<Buffer, Uint8Array> => field(number, 'bytes', EMPTY_BYTES);
export const string = (number: number): Field<string> => field(number, 'string', '');
export const bool = (number: number): Field<boolean> => field(number, 'bool', false);
/** An integer that is never large, such as a revision, a count or a time. */
export const safeInteger = (number: number): Field<number> => field(number, 'number', 0);
/** An id, which may have all 64 bits. */
export const int64 = (number: number): Field<Int64> => field(number, 'int64', 0);
/** An enum. `names` lists the names of its values, indexed by number. */
export const enumeration = (number: number, names: readonly string[]): Field<number> =>
  field(number, 'enum', 0, { names });
/** A 32-bit integer. It has the kind `enum`, without names, because JSON then shows it as a number and not a string. */
export const int32 = (number: number): Field<number> => field(number, 'enum', 0);
/** A packed repeated field of integers or enums, written as one length-delimited field. */
export const packed = (number: number, names: readonly string[]): Field<readonly number[]> =>
  field(number, 'packed', EMPTY_LIST, { names });
/** An embedded message. Its type `type` may be given as a function, for mutually recursive message types. */
export const message = <Read, Written>(
  number: number,
  type: Message<Read, Written> | (() => Message<Read, Written>),
): Field<Read | null, Written | null> =>
  field(number, 'message', null, { messageType: type instanceof Message ? () => type : type });
export const messages = <Read, Written>(
  number: number,
  type: Message<Read, Written>,
): Field<readonly Read[], readonly Written[]> =>
  field(number, 'message', EMPTY_LIST, { messageType: () => type, repeated: true });
export const strings = (number: number): Field<readonly string[]> =>
  field(number, 'string', EMPTY_LIST, { repeated: true });
export const repeatedBytes = (number: number): Field<readonly Buffer[], readonly Uint8Array[]> =>
  field(number, 'bytes', EMPTY_LIST, { repeated: true });

export interface NamedField extends AnyField {
  readonly name: string;
}

type Values = Record<string, unknown>;

export class Message<Read, Written> {
  /** In ascending order of number. */
  readonly fields: readonly NamedField[];
  readonly #byNumber: readonly (NamedField | undefined)[];
  readonly #defaults: Values;
  /** Used only for type inference. */
  declare readonly read?: Read;
  declare readonly written?: Written;

  constructor(fields: FieldTable) {
    this.fields = Object.entries(fields)
      .map(([name, descriptor]) => ({ ...descriptor, name }))
      .sort((a, b) => a.number - b.number);
    const byNumber: (NamedField | undefined)[] = [];
    for (const descriptor of this.fields) byNumber[descriptor.number] = descriptor;
    this.#byNumber = Array.from(byNumber);
    this.#defaults = Object.fromEntries(
      Object.entries(fields).map(([name, { defaultValue }]) => [name, defaultValue]),
    );
  }

  /**
   * Decodes a message. Its bytes fields are views into `encoded`, not copies.
   * @throws ProtoError
   */
  decode(encoded: Buffer): Read {
    try {
      return this.readFrom(protobuf.Reader.create(encoded)) as Read;
    } catch (error) {
      throw error instanceof ProtoError ? error : new ProtoError(messageOf(error), { cause: error });
    }
  }

  /** Encodes a message. `headRoom` bytes before it are left free for the caller. */
  encode(value: Written, headRoom = 0): Buffer {
    const writer = idleWriter?.reset() ?? protobuf.Writer.create();
    idleWriter = undefined;
    for (let i = 0; i < headRoom; i += 1) writer.uint32(0);
    this.writeTo(writer, value as Values);
    const encoded = writer.finish() as Buffer;
    if (encoded.length <= RETAINED_BYTES_MAX) idleWriter = writer;
    return encoded;
  }

  /** Returns a message with every field set to its default. */
  defaults(): Read {
    return { ...this.#defaults } as Read;
  }

  /**
   * Reads fields up to the reader's end. `depth` is the number of messages that enclose this one. The fields
   * are merged into `earlier`, since protobuf lets a sender write an embedded message in several parts.
   */
  readFrom(reader: Reader, depth = 0, earlier: Values | null = null): Values {
    checkDepth(depth);
    const values: Values = earlier ?? { ...this.#defaults };
    while (reader.pos < reader.len) {
      const tag = reader.tag();
      // A tag is the field number times 8, plus the wire type.
      const wireType = tag & 7;
      const descriptor = this.#byNumber[tag >>> 3];
      if (descriptor === undefined) {
        reader.skipType(wireType);
        continue;
      }
      // A sender may write a list of numbers packed, one element at a time, or in any mixture of the two.
      const isUnpacked = descriptor.kind === 'packed' && wireType === WIRE.varint;
      if (wireType !== WIRE_TYPES[descriptor.kind] && !isUnpacked)
        throw new ProtoError(`${descriptor.name} has the wrong wire type`);
      const value = isUnpacked
        ? [reader.int32()]
        : readValue(reader, descriptor, depth, values[descriptor.name]);
      if (descriptor.kind === 'packed') {
        if (values[descriptor.name] === EMPTY_LIST) values[descriptor.name] = [];
        for (const element of value as number[]) (values[descriptor.name] as number[]).push(element);
      } else if (!descriptor.repeated) values[descriptor.name] = value;
      else if (values[descriptor.name] === EMPTY_LIST) values[descriptor.name] = [value];
      else (values[descriptor.name] as unknown[]).push(value);
    }
    return values;
  }

  writeTo(writer: Writer, values: Values): void {
    for (const descriptor of this.fields) {
      const value = values[descriptor.name];
      if (value === undefined || value === null) continue;
      if (!descriptor.repeated) {
        writeField(writer, descriptor, value, false);
        continue;
      }
      for (const element of value as readonly unknown[]) writeField(writer, descriptor, element, true);
    }
  }
}

/** The writer of the last message, whose buffer need not grow again. It is dropped after a large message or an error. */
let idleWriter: Writer | undefined;
const RETAINED_BYTES_MAX = 64 * 1_024;

export type Defined<F> = Message<ReadOf<F>, WrittenOf<F>>;

export function define<F extends FieldTable>(fields: F): Defined<F> {
  return new Message(fields);
}

function readValue(
  reader: Reader,
  { kind, messageType, repeated }: NamedField,
  depth: number,
  earlier: unknown,
): unknown {
  switch (kind) {
    case 'bytes':
      return reader.bytes();
    case 'string':
      return reader.string();
    case 'bool':
      return reader.bool();
    case 'number':
      return clamped(int64Of(reader.int64()));
    case 'enum':
      return reader.int32();
    case 'int64':
      return int64Of(reader.int64());
    case 'packed':
      return reader.int32s();
    case 'message':
      return messageType?.().readFrom(
        protobuf.Reader.create(reader.bytes()),
        depth + 1,
        repeated ? null : (earlier as Values | null),
      );
  }
}

function int64Of({ low, high }: Long): Int64 {
  const number = high * 2 ** 32 + (low >>> 0);
  return Number.isSafeInteger(number) ? number : (BigInt(high) << 32n) + BigInt(low >>> 0);
}

/** The nearest safe integer. */
export function clamped(value: Int64): number {
  return typeof value === 'number' ? value : Number.MAX_SAFE_INTEGER * Math.sign(Number(value));
}

/** A default value is skipped, unless it is an element of a repeated field (`isRepeatedElement`). */
function writeField(
  writer: Writer,
  { kind, number, messageType }: NamedField,
  value: unknown,
  isRepeatedElement: boolean,
): void {
  if (!isRepeatedElement && kind !== 'message' && isDefault(value)) return;
  writer.uint32(number * 8 + WIRE_TYPES[kind]);
  switch (kind) {
    case 'bytes':
      writer.bytes(value as Uint8Array);
      return;
    case 'string':
      writer.string(value as string);
      return;
    case 'bool':
      writer.bool(value as boolean);
      return;
    case 'packed':
      writer.int32s(value as number[]);
      return;
    case 'message':
      messageType?.().writeTo(writer.fork(), value as Values);
      writer.ldelim();
      return;
    case 'number':
    case 'enum':
    case 'int64':
      writer.int64(typeof value === 'bigint' ? longOf(value) : (value as number));
  }
}

/** True for 0, false, and an empty string, byte array or list. */
export function isDefault(value: unknown): boolean {
  return !value || (typeof value === 'object' && (value as ArrayLike<unknown>).length === 0);
}

function longOf(value: bigint): Long {
  return {
    low: Number(BigInt.asIntN(32, value)),
    high: Number(BigInt.asIntN(32, value >> 32n)),
    unsigned: false,
  };
}
