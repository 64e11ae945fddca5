/**
 * Parses a .properties file for `kvctl load`, as `java.util.Properties.load` does. Each name becomes a key unchanged:
 * `db.port` does not become `db/port`. No I/O.
 */
import { TextError } from '@kvd/store-protocol';
import { linesOf } from './entry.js';
import type { SettingsFlattener } from './settings.js';

/** Java's white space is only these three characters. */
const INDENT = /^[ \t\f]+/;
const SEPARATOR = /^[ \t\f]*[=:]?[ \t\f]*/;
const ESCAPES: Readonly<Record<string, string>> = { t: '\t', n: '\n', f: '\f', r: '\r' };

/** @throws TextError for a malformed \u escape */
export function readProperties(text: string, settings: SettingsFlattener): void {
  for (const { line, content } of logicalLines(text)) {
    const end = endOfName(content);
    const name = content.slice(0, end);
    const value = content.slice(end).replace(SEPARATOR, '');
    if (/^(["']).*\1$/s.test(value)) settings.note(line, 'as in Java, the quotes are part of the value');
    settings.add({ line, path: [unescaped(name, line)], text: unescaped(value, line) });
  }
}

/** Skips comments, and joins a line that ends with an odd number of backslashes to the next one. */
function* logicalLines(text: string): Generator<{ line: number; content: string }> {
  let content = '';
  let line = 1;
  for (const [rowLine, row] of linesOf(text)) {
    const part = row.replace(INDENT, '');
    if (content === '') {
      if (/^([#!]|$)/.test(part)) continue;
      line = rowLine;
    }
    let backslashes = 0;
    while (part[part.length - 1 - backslashes] === '\\') backslashes++;
    if (backslashes % 2 === 1) {
      content += part.slice(0, -1);
      continue;
    }
    yield { line, content: content + part };
    content = '';
  }
  if (content !== '') yield { line, content };
}

function endOfName(content: string): number {
  for (let at = 0; at < content.length; at++) {
    if (content[at] === '\\') at++;
    else if ('=: \t\f'.includes(content.charAt(at))) return at;
  }
  return content.length;
}

function unescaped(text: string, line: number): string {
  return text.replace(/\\(u[0-9a-fA-F]{4}|.)/gs, (_, escape: string) => {
    if (escape === 'u')
      throw new TextError('\\u is not followed by four hex digits; write a backslash as \\\\', line);
    return escape.length > 1
      ? String.fromCharCode(parseInt(escape.slice(1), 16))
      : (ESCAPES[escape] ?? escape);
  });
}
