/**
 * What the parsers of `kvctl load` return, whatever the file format: entries to store, errors, and notes for the user.
 * Also has the helpers that the parsers share. No I/O.
 */
import { type ErrorCode, EXPIRES_MS_MAX, type JsonFields } from '@kvd/store-protocol';
import { fsErrorReason } from '../errors.js';
import { pluralWithoutCommas, type Encoding, parseBytes, printable } from '../io/bytes.js';

export interface LoadEntry {
  /** The line where the entry begins, counted from 1. */
  readonly line: number;
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  /** True when the entry had a lease in the cluster that it comes from. */
  readonly isLeased: boolean;
  /** When the key expires, in ms since 1970. */
  readonly expiresMs?: number;
}

/** An entry that cannot be stored, and why. */
export interface BadEntry {
  readonly line: number;
  readonly problem: string;
  /** The code with which the cluster would refuse the entry. */
  readonly code?: ErrorCode;
}

/** An informational note about a valid line. */
export interface LineNote {
  readonly line: number;
  readonly note: string;
}

/** The notes that are shown. Further ones are only counted. */
export const NOTES_MAX = 10;

/** Stands for the notes of a file beyond NOTES_MAX. */
export interface OmittedNotes {
  readonly line: number;
  readonly omittedNotes: number;
}

export type LoadItem = LoadEntry | BadEntry | LineNote | OmittedNotes;

export const isBadEntry = (item: LoadItem): item is BadEntry => 'problem' in item;

/**
 * Builds an entry from the fields `key` or `keyBase64`, `value` or `valueBase64`, and optionally `lease` or
 * `expiresMs`. Returns a BadEntry if the fields are invalid.
 *
 * @param encoding how `key` and `value` are written: text, or hex or base64 with --hex or --base64
 *
 * @param name what error messages call the entry, in formats such as .env that have no fields named key and value
 */
export function readEntry(fields: JsonFields, line: number, encoding: Encoding, name?: string): LoadItem {
  try {
    const key = readField(fields, 'key', encoding, name);
    const value = readField(fields, 'value', encoding, name);
    // The entry had no lease if the field is missing, 0, or an empty CSV cell. Any other value means that it had one.
    const lease = fields['lease'] ?? 0;
    const entry = { line, key, value, isLeased: typeof lease === 'object' || Number(lease) !== 0 };
    const expiry = fields['expiresMs'] ?? null;
    if (expiry === null) return entry;
    if (entry.isLeased) throw new Error('both "lease" and "expiresMs" are given');
    return { ...entry, expiresMs: readExpiresMs(expiry) };
  } catch (error) {
    return { line, problem: fsErrorReason(error) };
  }
}

/** `input` is a number, or the text of a CSV cell. */
function readExpiresMs(input: unknown): number {
  const ms = typeof input === 'string' && /^\s*\d+\s*$/.test(input) ? Number(input) : input;
  if (typeof ms === 'number' && Number.isInteger(ms) && ms >= 1 && ms <= EXPIRES_MS_MAX) return ms;
  throw new Error(`"expiresMs" must be a time in ms since 1970, not ${shortened(JSON.stringify(input))}`);
}

function readField(fields: JsonFields, field: string, encoding: Encoding, name?: string): Uint8Array {
  const inBase64 = `${field}Base64`;
  const isText = fields[field] !== undefined;
  if (isText === (fields[inBase64] !== undefined))
    throw new Error(
      isText
        ? `both "${field}" and "${inBase64}" are given`
        : `neither "${field}" nor "${inBase64}" is present`,
    );
  const fieldName = isText ? field : inBase64;
  const text = fields[fieldName];
  name = shortened(name ?? fieldName);
  if (typeof text !== 'string') throw new Error(`"${name}" is ${describeNonText(text, fieldName)}`);
  // A lone surrogate cannot be encoded as UTF-8, and would silently become another character.
  if (!text.isWellFormed())
    throw new Error(
      `"${name}" has half of a surrogate pair, which is not valid text; use base64 for binary data`,
    );
  if (isText && encoding === 'text') return Buffer.from(text);
  try {
    return parseBytes(text, isText ? encoding : 'base64');
  } catch (error) {
    throw new Error(`"${name}": ${fsErrorReason(error)}`, { cause: error });
  }
}

function describeNonText(value: unknown, field: string): string {
  if (value === null) return 'null, not text: omit it';
  const type = Array.isArray(value)
    ? 'a list'
    : typeof value === 'object'
      ? 'an object'
      : `a ${typeof value}`;
  return `${type}, not text: put it in quotes${field === 'value' ? '; --format json stores it as it is written' : ''}`;
}

const SHOWN_LENGTH_MAX = 200;

/** Truncates a name or value to fit into a message. */
export function shortened(text: string): string {
  return text.length > SHOWN_LENGTH_MAX ? `${text.slice(0, SHOWN_LENGTH_MAX).toWellFormed()}…` : text;
}

/** Yields each line of a text whose lines end with LF, and its number. Unlike split(), it needs no memory. */
export function* linesOf(text: string): Generator<[line: number, text: string]> {
  for (let start = 0, line = 1; start <= text.length; line++) {
    const lineFeed = text.indexOf('\n', start);
    const end = lineFeed < 0 ? text.length : lineFeed;
    yield [line, text.slice(start, end)];
    start = end + 1;
  }
}

export function tooMany(limit: number, what: string): string {
  return `it has more than ${limit} ${what}; split it, or convert it to JSON lines, which may have any size`;
}

const KEYS_SHOWN_MAX = 3;

/** Counts keys, and keeps the first ones for a message. */
export class KeySample {
  count = 0;
  private readonly shown: string[] = [];

  add(key: Uint8Array): void {
    if (++this.count <= KEYS_SHOWN_MAX) this.shown.push(printable(key));
  }

  get text(): string {
    return `${pluralWithoutCommas(this.count, 'key')} (${this.shown.join(', ')}${this.count > KEYS_SHOWN_MAX ? ', …' : ''})`;
  }
}
