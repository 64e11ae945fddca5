/**
 * Parses .env files for `kvctl load`: NAME=value, with quotes, comments and `export`. Each NAME becomes a key, and may
 * contain slashes. As in a shell, # starts a comment only after a space. Variables are not expanded. The dotenv
 * libraries are not used because they truncate values at any # and skip lines that they do not understand.
 *
 * The result is a list of LoadItems: entries to store, errors (`problem`), and warnings (`note`). Text pasted from a
 * web page often has typographic quotes or an "unusual space", such as a no-break or zero-width space. These are
 * reported rather than silently stored. No I/O.
 */
import { describeSpace, UNUSUAL_SPACE } from '@kvd/protocol';
import type { Encoding } from '../io/bytes.js';
import { firstContentLine, lineEndsIn, type LoadItem, readEntry, typographicQuotes } from './entry.js';
import { edgeSpace, spaceProblem } from './paste-errors.js';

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
/**
 * Matches an unusual space before an opening quote (group 1) or before a # (group 2). The quote or comment would not be
 * recognized, and would become part of the value.
 */
const HIDDEN_SYNTAX = new RegExp(`^[ \\t]*(${UNUSUAL_SPACE.source})\\s*['"\`]|(${UNUSUAL_SPACE.source})#`);
/** Matches a backslash that in a Java .properties file would be an escape or a line continuation. */
const LIKE_PROPERTIES = /\\(?:[:=]|u[0-9a-fA-F]{4}|$)/;

/** True when the first line that is not blank or a comment is NAME=value. */
export function isEnv(text: string): boolean {
  return /^[ \t]*(?:export[ \t]+)?[^\s=#'"`,;]+[ \t]*=/.test(firstContentLine(text));
}

export function readEnv(text: string, encoding: Encoding): LoadItem[] {
  const items: LoadItem[] = [];
  let line = 1;
  for (let at = 0; at < text.length; ) {
    const statement = readStatement(text, at, line, encoding);
    const next = statement.end + (text.startsWith('\r\n', statement.end) ? 2 : 1);
    items.push(...statement.items);
    line += lineEndsIn(text.slice(at, next));
    at = next;
  }
  return items;
}

/** Reads one line, or several if a quoted value spans them. `end` is the offset of the last line end. */
function readStatement(
  text: string,
  start: number,
  line: number,
  encoding: Encoding,
): { end: number; items: LoadItem[] } {
  const firstLine = restOfLine(text, start);
  const end = start + firstLine.length;
  if (/^\s*(#|$)/.test(firstLine)) return { end, items: [] };
  NAME.lastIndex = start;
  const key = NAME.exec(text)?.[1];
  if (key === undefined) return { end, items: [{ line, problem: 'not NAME=value' }] };
  // An unusual space at either end of the name would become an invisible part of the key.
  const edgeCharacter = edgeSpace(key);
  if (edgeCharacter !== undefined) return { end, items: [{ line, problem: spaceProblem(edgeCharacter) }] };
  OPENING_QUOTE.lastIndex = NAME.lastIndex;
  if (!OPENING_QUOTE.test(text))
    return { end, items: readUnquoted(key, text.slice(NAME.lastIndex, end), line, encoding) };
  const openingQuoteAt = OPENING_QUOTE.lastIndex - 1;
  const closingQuoteAt = closingQuote(text, openingQuoteAt);
  const afterQuote = closingQuoteAt < 0 ? undefined : restOfLine(text, closingQuoteAt + 1);
  if (afterQuote === undefined || !AFTER_QUOTE.test(afterQuote))
    return { end, items: [{ line, problem: 'a quote is not closed, or something follows it' }] };
  const value = unquoted(text.slice(openingQuoteAt + 1, closingQuoteAt), text.charAt(openingQuoteAt));
  return {
    end: closingQuoteAt + 1 + afterQuote.length,
    items: [readEntry({ key, value }, line, encoding, key)],
  };
}

function readUnquoted(key: string, afterEquals: string, line: number, encoding: Encoding): LoadItem[] {
  const commentAt = afterEquals.search(/[ \t]#/);
  const rawValue = commentAt < 0 ? afterEquals : afterEquals.slice(0, commentAt);
  const value = rawValue.trim();
  const hiddenSyntaxMatch = HIDDEN_SYNTAX.exec(rawValue);
  const problem =
    hiddenSyntaxMatch === null
      ? typographicQuotes(value)
      : spaceProblem(hiddenSyntaxMatch[1] ?? hiddenSyntaxMatch[2] ?? '');
  if (problem !== '') return [{ line, problem }];
  const items = [readEntry({ key, value }, line, encoding, key)];
  // Warn if trim() removed an unusual space from around the value.
  const space = UNUSUAL_SPACE.exec(rawValue.replace(value, ''))?.[0];
  if (space !== undefined) items.push({ line, note: `${describeSpace(space)} was read as a space` });
  if (LIKE_PROPERTIES.test(value))
    items.push({ line, note: 'its backslashes are stored; --format properties reads them as Java does' });
  return items;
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
