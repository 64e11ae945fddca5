/**
 * Parses .env files for `kvctl load`: NAME=value, with quotes, comments and `export`. Each NAME becomes a key, and may
 * contain slashes. As in a shell, # starts a comment only after a space. Variables are not expanded. The dotenv
 * libraries are not used because they truncate values at any # and skip lines that they do not understand. No I/O.
 */
import { countLineEndings } from '@kvd/store-protocol';
import type { Encoding } from '../io/bytes.js';
import { type LoadItem, readEntry } from './entry.js';

/** Matches up to the equals sign, and captures the name. Like the next two patterns, it matches only at `lastIndex`. */
const NAME = /[ \t]*(?:export[ \t]+)?([^\s=#'"`]+)[ \t]*=/y;
const OPENING_QUOTE = /[ \t]*['"`]/y;
const REST_OF_LINE = /[^\r\n]*/y;
/** Matches what may follow a closing quote: only spaces, or a comment. */
const AFTER_QUOTE = /^(?:[ \t]*$|[ \t]+#)/;
const ESCAPE = /\\([nr"\\$`])/g;
/** Matches the two ways in which a shell writes an apostrophe inside single quotes: '\'' and '"'"'. */
const APOSTROPHE = /'\\''|'"'"'/g;
const APOSTROPHE_OR_QUOTE = new RegExp(`${APOSTROPHE.source}|'`, 'g');

export function* readEnv(text: string, encoding: Encoding): Generator<LoadItem> {
  let line = 1;
  for (let at = 0; at < text.length;) {
    const { end, item } = readStatement(text, at, line, encoding);
    const next = end + (text.startsWith('\r\n', end) ? 2 : 1);
    if (item !== undefined) yield item;
    line += countLineEndings(text.slice(at, next));
    at = next;
  }
}

/** Reads one line, or several if a quoted value spans them. `end` is the offset of the last line end. */
function readStatement(
  text: string,
  start: number,
  line: number,
  encoding: Encoding,
): { end: number; item?: LoadItem } {
  const firstLine = restOfLine(text, start);
  const end = start + firstLine.length;
  if (/^\s*(#|$)/.test(firstLine)) return { end };
  NAME.lastIndex = start;
  const key = NAME.exec(text)?.[1];
  if (key === undefined) return { end, item: { line, problem: 'not NAME=value' } };
  OPENING_QUOTE.lastIndex = NAME.lastIndex;
  if (!OPENING_QUOTE.test(text))
    return {
      end,
      item: readEntry({ key, value: withoutComment(text.slice(NAME.lastIndex, end)) }, line, encoding, key),
    };
  const openingQuoteAt = OPENING_QUOTE.lastIndex - 1;
  const closingQuoteAt = closingQuote(text, openingQuoteAt);
  const afterQuote = closingQuoteAt < 0 ? undefined : restOfLine(text, closingQuoteAt + 1);
  if (afterQuote === undefined || !AFTER_QUOTE.test(afterQuote))
    return { end, item: { line, problem: 'a quote is not closed, or something follows it' } };
  const value = unquoted(text.slice(openingQuoteAt + 1, closingQuoteAt), text.charAt(openingQuoteAt));
  return {
    end: closingQuoteAt + 1 + afterQuote.length,
    item: readEntry({ key, value }, line, encoding, key),
  };
}

function withoutComment(unquotedValue: string): string {
  const commentAt = unquotedValue.search(/[ \t]#/);
  return (commentAt < 0 ? unquotedValue : unquotedValue.slice(0, commentAt)).trim();
}

function restOfLine(text: string, at: number): string {
  REST_OF_LINE.lastIndex = at;
  return REST_OF_LINE.exec(text)?.[0] ?? '';
}

/** Returns -1 when the quote is not closed. A backslash escapes only between double quotes. */
function closingQuote(text: string, openingQuoteAt: number): number {
  const quote = text.charAt(openingQuoteAt);
  if (quote === '`') return text.indexOf(quote, openingQuoteAt + 1);
  if (quote === "'") {
    APOSTROPHE_OR_QUOTE.lastIndex = openingQuoteAt + 1;
    for (const match of text.matchAll(APOSTROPHE_OR_QUOTE)) if (match[0] === quote) return match.index;
    return -1;
  }
  for (let at = openingQuoteAt + 1; at < text.length; at++) {
    if (text[at] === '"') return at;
    if (text[at] === '\\') at++;
  }
  return -1;
}

function unquoted(rawValue: string, quote: string): string {
  if (quote === '"') return rawValue.replace(ESCAPE, unescaped);
  return quote === "'" ? rawValue.replace(APOSTROPHE, "'") : rawValue;
}

function unescaped(_: string, character: string): string {
  return character === 'n' ? '\n' : character === 'r' ? '\r' : character;
}
