/**
 * Converts keys and values between command-line text and bytes, escapes them for terminals, and formats counts. No I/O.
 */
import { parseBase64 } from '@kvd/store-protocol';
import { isUtf8 } from 'node:buffer';
import { usage } from '../errors.js';

/** How keys and values are written on the command line. */
export type Encoding = 'text' | 'hex' | 'base64';

/** Decodes an argument. @throws CliError usage when it is not valid in `encoding` */
export function parseBytes(text: string, encoding: Encoding): Uint8Array {
  if (encoding === 'text') {
    // Node.js replaces invalid UTF-8 in arguments with U+FFFD, so different binary keys would become the same key.
    if (text.includes('\uFFFD'))
      throw usage(`'${text}' is not UTF-8 text, or contains U+FFFD; use --hex or --base64 for binary data`);
    return Buffer.from(text, 'utf8');
  }
  if (encoding === 'hex') {
    if (text.length % 2 === 1 || /[^0-9a-fA-F]/.test(text)) throw usage(`'${text}' is not hex`);
    return Buffer.from(text, 'hex');
  }
  const bytes = parseBase64(text);
  if (bytes === null) throw usage(`'${text}' is not base64`);
  return bytes;
}

/** Decodes the name of a lock or an election, which must be text. @throws CliError usage */
export function parseName(text: string, encoding: Encoding): string {
  const bytes = parseBytes(text, encoding);
  if (!isUtf8(bytes)) throw usage(`'${text}' cannot be a name: its bytes are not UTF-8 text`);
  return Buffer.from(bytes).toString('utf8');
}

const ESCAPES: Readonly<Record<string, string>> = { '\n': '\\n', '\r': '\\r', '\t': '\\t', '\\': '\\\\' };

/** Formats bytes for a terminal: text with control characters escaped, or `base64:…` when it is not UTF-8. */
export function printable(bytes: Uint8Array): string {
  return printableAs('text', bytes);
}

/** Like printable(), but if the user passed --hex (`typedAs`), bytes that are not UTF-8 are shown as `hex:…`. */
export function printableAs(typedAs: Encoding, bytes: Uint8Array): string {
  const encoding = typedAs === 'hex' ? 'hex' : 'base64';
  if (!isUtf8(bytes)) return `${encoding}:${Buffer.from(bytes).toString(encoding)}`;
  return escaped(
    Buffer.from(bytes)
      .toString('utf8')
      .replace(/[\n\r\t\\]/g, (c) => ESCAPES[c] ?? c),
  );
}

/**
 * Characters that a terminal interprets instead of displaying: control characters except tab and line endings,
 * bidirectional controls, and invisible characters. The joiners U+200C and U+200D are allowed, because Persian and
 * emoji need them.
 */
const TERMINAL_UNSAFE = /[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\u2060-\u2064\ufeff](?<![\t\n]|\r(?=\n))/gu;

/** Escapes terminal control and invisible characters, as in `\x1b` or `\u202e`. */
export function escaped(text: string): string {
  return text.replace(TERMINAL_UNSAFE, (c) => {
    const hex = c.charCodeAt(0).toString(16);
    return hex.length > 2 ? `\\u${hex.padStart(4, '0')}` : `\\x${hex.padStart(2, '0')}`;
  });
}

/** Like escaped(), for JSON on one line, whose value stays the same. */
export function escapedJson(json: string): string {
  return json.replace(TERMINAL_UNSAFE, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, '0')}`);
}

/** Joins fields into one line of columns. Tabs and line breaks within a field are escaped, so it cannot pass for others. */
export function tabSeparated(fields: readonly (string | number | null | undefined)[]): string {
  return fields.map((field) => String(field ?? '').replace(/[\n\r\t]/g, (c) => ESCAPES[c] ?? c)).join('\t');
}

/** Percent-encodes bytes for a URL query. */
export function percentEncode(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex').replace(/../g, '%$&');
}

/** Formats a count in English: `1 replica`, `1,200 keys`. */
export function plural(count: number, noun: string): string {
  return `${count.toLocaleString('en')} ${noun}${count === 1 ? '' : 's'}`;
}

/** As plural(), without commas in the number. */
export const pluralWithoutCommas = (count: number, noun: string): string =>
  plural(count, noun).replaceAll(',', '');
