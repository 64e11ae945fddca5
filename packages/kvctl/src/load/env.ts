/**
 * Reads the entries of a .env file: NAME=value, with quotes, comments and `export`. A name may be any key,
 * even with slashes. As in a shell, a # begins a comment only after a blank. Libraries for such files cut
 * values at any #, and skip lines that they do not understand. Pure.
 */
import type { Encoding } from '../io/bytes.js';
import { lineEndsIn, type LoadItem, readEntry, typographicQuotes } from './entry.js';

/**
 * Groups: the name; then the value between ', between ", between `, or plain. A quoted value may have several
 * lines.
 */
const ASSIGNMENT =
  /[ \t]*(?:export[ \t]+)?([^\s=#'"`]+)[ \t]*=(?:[ \t]*(?:'([^']*)'|"([^"\\]*(?:\\[^][^"\\]*)*)"|`([^`]*)`)|(?![ \t]*['"`])([^\r\n]*?))[ \t]*(?:[ \t]#[^\r\n]*)?(?=[\r\n]|$)/y;
/** The rest of a line, with its end. */
const LINE = /[^\r\n]*(?:\r\n?|\n|$)/y;
const ESCAPE = /\\([nr"\\$`])/g;

/** True when the first line that is not blank or a comment is NAME=value. */
export function isEnv(text: string): boolean {
  return /^(?:[ \t]*(?:#.*)?\n)*[ \t]*(?:export[ \t]+)?[^\s=#'"`,;]+[ \t]*=/.test(text);
}

export function readEnv(text: string, encoding: Encoding): LoadItem[] {
  const items: LoadItem[] = [];
  let line = 1;
  for (let at = 0; at < text.length; ) {
    ASSIGNMENT.lastIndex = at;
    const found = ASSIGNMENT.exec(text);
    const end = found === null ? at : ASSIGNMENT.lastIndex;
    LINE.lastIndex = end;
    const part = text.slice(at, end) + (LINE.exec(text)?.[0] ?? '');
    if (found !== null) items.push(itemOf(found, line, encoding));
    else if (!/^\s*(#|$)/.test(part)) items.push({ line, problem: whyNoAssignment(part) });
    line += lineEndsIn(part);
    at += part.length;
  }
  return items;
}

function itemOf(
  [, name = '', single, double, back, plain]: RegExpExecArray,
  line: number,
  encoding: Encoding,
): LoadItem {
  const text = single ?? double?.replace(ESCAPE, unescaped) ?? back ?? plain?.trim() ?? '';
  const problem = plain === undefined ? '' : typographicQuotes(text);
  return problem === '' ? readEntry({ key: name, value: text }, line, encoding, name) : { line, problem };
}

function unescaped(_: string, c: string): string {
  return c === 'n' ? '\n' : c === 'r' ? '\r' : c;
}

function whyNoAssignment(line: string): string {
  return /=\s*['"`]/.test(line) ? 'a quote is not closed, or something follows it' : 'not NAME=value';
}
