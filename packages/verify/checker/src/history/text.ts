/**
 * Keys and values are bytes, but the history checker handles them as strings. This file converts between the two
 * without loss. Valid UTF-8 is decoded as text. Any other byte sequence becomes a "raw" string: a lone surrogate, which
 * decoded UTF-8 never contains, followed by one character per byte. Two strings are therefore equal exactly when their
 * bytes are. The file also formats values for display.
 */
import { isUtf8 } from 'node:buffer';

const RAW = '\udc00';
const LONE_SURROGATE = /\p{Surrogate}/u;

/** The string that stands for `bytes`. */
export function textOf(bytes: Uint8Array): string {
  const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  return isUtf8(buffer) ? buffer.toString('utf8') : RAW + buffer.toString('latin1');
}

/** The bytes that `text` stands for. */
export function bytesOf(text: string): Buffer {
  return isRaw(text) ? Buffer.from(text.slice(RAW.length), 'latin1') : Buffer.from(text, 'utf8');
}

/** True when `text` stands for bytes that are not valid UTF-8. */
export function isRaw(text: string): boolean {
  return text.startsWith(RAW);
}

/** True when `text` can be written as UTF-8, so that it stands for itself. */
export function isWellFormed(text: string): boolean {
  return !LONE_SURROGATE.test(text);
}

/** True when the bytes of `text` begin with those of `prefix`. */
export function hasPrefix(text: string, prefix: string): boolean {
  if (!isRaw(text) && !isRaw(prefix)) return text.startsWith(prefix);
  const wanted = bytesOf(prefix);
  return bytesOf(text).subarray(0, wanted.length).equals(wanted);
}

/** Compares two strings by their bytes. */
export function compareBytes(a: string, b: string): number {
  return Buffer.compare(bytesOf(a), bytesOf(b));
}

const ESCAPES: Readonly<Record<string, string>> = { '\n': '\\n', '\r': '\\r', '\t': '\\t' };

/** Escapes control characters, which a terminal might interpret. */
export function printable(line: string): string {
  return line.replace(/\p{Control}/gu, (character) => {
    return ESCAPES[character] ?? `\\x${character.charCodeAt(0).toString(16).padStart(2, '0')}`;
  });
}

/**
 * Formats a value for display: quoted, with control characters escaped, at most `charactersMax` characters long. Null
 * becomes `absent`.
 */
export function formatValue(value: string | null, charactersMax = 40): string {
  if (value === null) return 'absent';
  if (isRaw(value)) return `0x${truncateMiddle(bytesOf(value).toString('hex'), charactersMax)}`;
  return JSON.stringify(truncateMiddle(value, charactersMax));
}

function truncateMiddle(text: string, charactersMax: number): string {
  if (text.length <= charactersMax) return text;
  const half = Math.floor(charactersMax / 2);
  return `${text.slice(0, half)}…${text.slice(-half)}`;
}

/**
 * Parses an integer in canonical decimal form, and returns undefined for any other text. An absent value counts as 0.
 */
export function integerOf(text: string | null): bigint | undefined {
  if (text === null) return 0n;
  return /^(0|-?[1-9][0-9]*)$/.test(text) ? BigInt(text) : undefined;
}
