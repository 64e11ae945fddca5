/** Reads formats that have no specification and go line by line: INI, .env, and what etcdctl and consul print. Pure. */
import { TextError } from '@kvd/protocol';
import type { Encoding } from '../io/bytes.js';
import {
  KEYS_ONLY,
  lineEndsIn,
  type LineNote,
  type LoadItem,
  readEntry,
  type Setting,
  typographicQuotes,
} from './entry.js';

/** Groups: the name, and the one in quotes of git's [remote "origin"]. */
const SECTION = /^\[\s*([^[\]]+?)(?:\s+"(.*)")?\s*\]\s*(?:[;#].*)?$/;
/** Groups: a name and its value, or a name alone, as MySQL's skip-networking. */
const ASSIGNMENT = /^([^=:[][^=:]*?)\s*[=:]\s*(.*)$|^[\w.-]+$/s;
const QUOTED = /^(["'])((?:(?!\1).)*)\1\s*(?:[;#].*)?$/s;
/** #fff at the start of a value is a colour. */
const COMMENT = /(?:(?:^|\s)(?:;|#\s)|\s#).*/s;

/**
 * Reads [section], NAME = value and NAME: value. Programs disagree on the rest of INI, so each choice is told. The
 * `ini` library takes `host: a` for a name, cuts values at any ; or #, and knows no lines.
 *
 * @throws TextError for a line that is none of these
 */
export function readIni(text: string): (Setting | LineNote)[] {
  const found: (Setting | LineNote)[] = [];
  let section: string[] = [];
  /** The setting that lines with more indent continue. */
  let last: (Setting & { text: string; readonly indent: number; isOpen: boolean }) | undefined;
  for (const [index, row] of text.split('\n').entries()) {
    const [line, indent, content] = [index + 1, row.search(/\S/), row.trim()];
    if (/^([;#]|$)/.test(content)) continue;
    const header = SECTION.exec(content);
    if (header !== null) {
      section = header.slice(1).filter(Boolean);
      last = undefined;
    } else if (
      last !== undefined &&
      indent > last.indent &&
      (last.isOpen || !/^[\w.-]+\s*(=|:\s)/.test(content))
    ) {
      found.push({ line, note: `it is indented, so it continues the value of ${last.path.join('/')}` });
      last.text += last.text === '' ? content : `\n${content}`;
      last.isOpen = true;
    } else {
      const [whole, name = content, written] = ASSIGNMENT.exec(content) ?? [];
      const problem =
        whole === undefined || (written === undefined && section.length === 0)
          ? 'not [section], NAME = value or NAME: value'
          : typographicQuotes(written ?? '');
      if (problem !== '') throw new TextError(problem, line);
      const quoted = QUOTED.exec(written ?? '')?.[2];
      const comment = quoted === undefined && COMMENT.exec(written ?? '');
      if (written === undefined) found.push({ line, note: `${name} has no value, and is stored empty` });
      if (comment)
        found.push({
          line,
          note: `left out the comment '${comment[0].trim()}'; in quotes it is part of the value`,
        });
      const value = quoted ?? written?.replace(COMMENT, '').trim() ?? '';
      last = { line, path: [...section, name], text: value, indent, isOpen: written === '' };
      found.push(last);
    }
  }
  return found;
}

/** Reads what `etcdctl get --prefix` prints: a line with the key, and one with its value. @throws TextError */
export function readEtcdText(text: string, isGuess = false): (Setting | LineNote)[] {
  const rows = text.replace(/\n$/, '').split('\n');
  const pairs: Pair[] = [];
  const end = rows.findLastIndex(Boolean);
  for (let at = 0; at <= end; at += 2) pairs.push([at + 1, rows[at], rows[at + 1]]);
  if (pairs.length > 0 && pairs.every(([, , value]) => value === '')) throw new TextError(KEYS_ONLY);
  return listing(pairs, 'etcdctl get -w json', isGuess);
}

/** Reads what `consul kv get -recurse` prints: KEY:VALUE on each line. @throws TextError */
export function readConsulText(text: string, isGuess = false): (Setting | LineNote)[] {
  const rows = text.replace(/\n+$/, '').split('\n');
  // With a blank after the colon, it is more likely a line of YAML in a value.
  return listing(
    rows.map((row, index) => [index + 1, ...row.split(/:(?! )(.*)/s, 2)]),
    'consul kv export',
    isGuess,
  );
}

type Pair = readonly [line: number, ...keyAndValue: (string | undefined)[]];

/**
 * Both programs print a value of several lines as it is, so its lines look like keys. Mostly that shows, because
 * they print keys in order. `exact` is the command whose output leaves no doubt. While the format is only a guess, a
 * key without a folder among keys with one is taken for such a line, too.
 */
function listing(pairs: readonly Pair[], exact: string, isGuess: boolean): (Setting | LineNote)[] {
  const doubt = `values of several lines cannot be told from keys in this text; load reads them from ${exact}`;
  const [folder] = /^\/?[^/]+\//.exec(pairs[0]?.[1] ?? '') ?? [];
  let before = '';
  const settings = pairs.map(([line, key = '', text]): Setting => {
    const isInOrder =
      Buffer.from(key).compare(Buffer.from(before)) > 0 && !(isGuess && folder && !key.includes('/'));
    const isInPlace = isInOrder || (folder && key.startsWith(folder) && before.startsWith(folder));
    if (text === undefined || !isInPlace || /^[\s"{}[\]]/.test(key))
      throw new TextError(`no key with its value begins here: ${doubt}`, line);
    before = key;
    return { line, path: [key], text };
  });
  return [{ line: 1, note: doubt }, ...settings];
}

/**
 * Groups: the name; then the value between ', between ", between `, or plain. A quoted value may have several
 * lines.
 */
const ENV_ASSIGNMENT =
  /[ \t]*(?:export[ \t]+)?([^\s=#'"`]+)[ \t]*=(?:[ \t]*(?:'([^']*)'|"([^"\\]*(?:\\[^][^"\\]*)*)"|`([^`]*)`)|(?![ \t]*['"`])([^\r\n]*?))[ \t]*(?:[ \t]#[^\r\n]*)?(?=[\r\n]|$)/y;
/** The rest of a line, with its end. */
const LINE = /[^\r\n]*(?:\r\n?|\n|$)/y;
const ESCAPE = /\\([nr"\\$`])/g;

/** True when the first line that is not blank or a comment is NAME=value. */
export function isEnv(text: string): boolean {
  return /^(?:[ \t]*(?:#.*)?\n)*[ \t]*(?:export[ \t]+)?[^\s=#'"`,;]+[ \t]*=/.test(text);
}

/**
 * Reads NAME=value, with quotes, comments and `export`. A name may be any key, even with slashes. As in a shell, a # begins a
 * comment only after a blank. Libraries for such files cut values at any #, and skip lines that they do not understand.
 */
export function readEnv(text: string, encoding: Encoding): LoadItem[] {
  const items: LoadItem[] = [];
  let line = 1;
  for (let at = 0; at < text.length; ) {
    ENV_ASSIGNMENT.lastIndex = at;
    const found = ENV_ASSIGNMENT.exec(text);
    const end = found === null ? at : ENV_ASSIGNMENT.lastIndex;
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
