/**
 * Reads the entries of a file in any format. JSON lines may have any size. Other formats are read and checked
 * as a whole.
 */
import { readPlainText, TextError } from '@kvd/protocol';
import { extname } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { LoadFormat } from './formats.js';
import type { Encoding } from '../io/bytes.js';
import { convert } from '../io/input.js';
import { entriesOf, isBad, type LineNote, type LoadItem, type Setting } from './entry.js';
import { isEntryLine, LINE_BYTES_MAX, readJson, readJsonLines } from './json.js';
import { isEnv, readConsulText, readEnv, readEtcdText, readIni } from './lines.js';

/** Limit for all formats but JSON lines. */
const WHOLE_BYTES_MAX = 32 * 1024 * 1024;

export interface ReadOptions {
  readonly format?: LoadFormat;
  readonly encoding?: Encoding;
  /** The name of the file. Its ending helps to find out the format. */
  readonly file?: string;
  /** Entries that begin before this line are skipped. */
  readonly fromLine?: number | undefined;
}

/** @param input from openText(), with the line ends of the file */
export async function* readEntries(
  input: AsyncIterable<Buffer>,
  { format = 'auto', file = '', encoding = 'text', fromLine = 1 }: ReadOptions = {},
): AsyncGenerator<LoadItem> {
  const pieces = input[Symbol.asyncIterator]();
  let head = Buffer.alloc(0);
  let isLines: boolean | undefined = format === 'auto' ? undefined : format === 'jsonl';
  while (isLines === undefined) {
    const { done, value } = await pieces.next();
    if (done !== true) head = Buffer.concat([head, value as Buffer]);
    isLines = beginsWithEntry(head, done === true);
    if (done === true) break;
  }
  const all = startingWith(head, pieces);
  if (isLines === true) {
    yield* readJsonLines(convert(all), encoding, fromLine);
    return;
  }
  try {
    const source = await gather(all, encoding);
    const found = format === 'auto' ? await readAnyFormat(source, file) : await readAs(format, source);
    const items = found.filter(({ line }) => line >= fromLine);
    const bad = items.find(isBad);
    // One bad entry means that nothing of the file is stored.
    yield* bad === undefined ? items : [bad];
  } catch (error) {
    yield problemOf(error);
  }
}

/**
 * True when the first line that is not blank is an entry as dump writes it. Undefined when more input is
 * needed.
 */
function beginsWithEntry(head: Buffer, isAll: boolean): boolean | undefined {
  const text = head.toString('utf8').trimStart().replace(/\r\n?/g, '\n');
  if (text === '') return isAll ? true : undefined;
  if (!text.startsWith('{')) return false;
  const end = text.indexOf('\n');
  if (end < 0 && !isAll && head.length <= LINE_BYTES_MAX) return undefined;
  return isEntryLine(end < 0 ? text : text.slice(0, end));
}

async function* startingWith(head: Buffer, pieces: AsyncIterator<Buffer>): AsyncGenerator<Buffer> {
  try {
    if (head.length > 0) yield head;
    for (let piece = await pieces.next(); piece.done !== true; piece = await pieces.next()) yield piece.value;
  } finally {
    await pieces.return?.();
  }
}

interface Source {
  /** With LF at the end of each line. */
  readonly text: string;
  /** With the line ends of the file, which belong to a value in quotes. */
  readonly whole: string;
  readonly encoding: Encoding;
  /** True when nobody has said what the format is. */
  readonly isGuess?: true;
}

/** @throws TextError when it is too large, or no text */
async function gather(input: AsyncIterable<Buffer>, encoding: Encoding): Promise<Source> {
  const chunks: Buffer[] = [];
  let length = 0;
  for await (const chunk of input) {
    chunks.push(chunk);
    length += chunk.length;
    if (length > WHOLE_BYTES_MAX)
      throw new TextError(
        `only JSON lines, {"key","value"} each, may be larger than ${WHOLE_BYTES_MAX} bytes`,
      );
  }
  const bytes = Buffer.concat(chunks);
  const text = readPlainText(bytes);
  // Old Macs had CR everywhere.
  return { text, whole: bytes.includes('\n') ? bytes.toString() : text, encoding };
}

/**
 * Parsers are loaded only when they are needed.
 *
 * @throws TextError when the file as a whole cannot be read
 */
async function readAs(format: LoadFormat, { text, whole, encoding, isGuess }: Source): Promise<LoadItem[]> {
  const keys = (settings: Iterable<Setting | LineNote>): LoadItem[] => entriesOf(settings, encoding);
  switch (format) {
    case 'env':
      return readEnv(whole, encoding);
    case 'csv':
    case 'tsv':
      return (await import('./table.js')).readTable(
        whole,
        encoding,
        format === 'tsv' ? ['\t'] : [',', ';', '|'],
      );
    case 'yaml':
      return keys((await import('./yaml.js')).readYaml(text));
    case 'toml':
      return keys((await import('./toml.js')).readToml(text));
    case 'ini':
      return keys(readIni(text));
    case 'etcd-text':
      return keys(readEtcdText(text, isGuess));
    case 'consul-text':
      return keys(readConsulText(text, isGuess));
    default:
      return readJson(text, format, encoding);
  }
}

/** Matches JSON, and what often precedes copied JSON: a comment, a Markdown fence. The parser says what is wrong. */
const LIKE_JSON = /^\s*([[{]|\/[/*]|```)/;
const SECTION = /^[ \t]*\[\[? *[^\s"{}[\]][^\n[\]]*\]\]?[ \t]*([;#].*)?$/m;

/** How files of settings and the listings of other stores look. Where two agree, the first one is named. */
const LOOKS = new Map<LoadFormat, RegExp>([
  ['toml', SECTION],
  ['ini', new RegExp(`${SECTION.source}|^;`, 'm')],
  // The first line, after comments, is --- or NAME: with a blank.
  ['yaml', /^([ \t]*(#.*)?\n)*(---|%YAML|[^\n:=]+:(\s|$))/],
  ['consul-text', /^[^\s:=]+:/],
  // Any two lines could be a key and its value, so the key must have a folder.
  ['etcd-text', /^[^\s:=/]*\/[^\s:=]*\n/],
]);
const ENDINGS = new Map<string, LoadFormat>([
  ['.yaml', 'yaml'],
  ['.yml', 'yaml'],
  ['.toml', 'toml'],
  ['.ini', 'ini'],
]);

/**
 * Finds out the format. JSON, tables and NAME=value come first: what they can read is read so, whatever the file is
 * called. Then the ending of the name decides, and without one the looks of the text.
 */
async function readAnyFormat(source: Source, file: string): Promise<LoadItem[]> {
  const { text, whole, encoding } = source;
  const named = ENDINGS.get(extname(file).toLowerCase());
  let likely = named ? [named] : [...LOOKS].filter(([, looks]) => looks.test(text)).map(([format]) => format);
  // [section] begins as JSON does.
  const isJson = LIKE_JSON.test(text) && !(SECTION.exec(text.trimStart())?.index === 0 && /[=:]/.test(text));
  if (isJson && named === undefined) return readJson(text, 'auto', encoding);
  const { findHeader, readTable } = await import('./table.js');
  const isTable = !isJson && findHeader(text) !== undefined;
  if (isJson || isTable || isEnv(text)) {
    const items = isTable ? readTable(whole, encoding) : await attempt(isJson ? 'auto' : 'env', source);
    if (!items.some(isBad))
      return named && !isJson
        ? [
            {
              line: 1,
              note: `read as ${isTable ? 'csv' : 'env'}; --format ${named} reads it as its name says`,
            },
            ...items,
          ]
        : items;
    if (!named) likely = isTable ? [] : likely.filter((format) => format === 'toml' || format === 'ini');
    if (likely.length === 0) return items;
  }
  const readings = await Promise.all(
    likely.map(async (format) => ({ format, items: await attempt(format, { ...source, isGuess: true }) })),
  );
  const [first, ...others] = readings.filter(({ items }) => !items.some(isBad));
  if (first === undefined) {
    // The format that got furthest is the likeliest.
    const [{ line, problem } = { line: 1, problem: UNKNOWN }] = readings
      .flatMap(({ items }) => items.filter(isBad))
      .sort((a, b) => b.line - a.line);
    // Broken YAML often passes as INI, and would lose its folders.
    throw new TextError(`${problem}${likely.includes('yaml') ? '' : await adviceFor(source)}`, line);
  }
  const other = others.find(({ items }) => !isDeepStrictEqual(pairsOf(items), pairsOf(first.items)));
  if (other !== undefined)
    throw new TextError(
      `--format ${first.format} and --format ${other.format} read different entries from it; say which is meant`,
    );
  return [{ line: 1, note: `read as ${first.format}` }, ...first.items];
}

const UNKNOWN =
  'not JSON, not a table with the columns key and value, and not NAME=value; say what it is with --format';

/** As readAs(), but what is wrong with the whole file is returned. */
async function attempt(format: LoadFormat, source: Source): Promise<LoadItem[]> {
  return readAs(format, source).catch((error: unknown) => [problemOf(error)]);
}

function problemOf(error: unknown): LoadItem {
  if (!(error instanceof TextError)) throw error;
  return { line: error.line ?? 1, problem: error.why };
}

/** Names the first format that reads the file. */
async function adviceFor(source: Source): Promise<string> {
  for (const format of LOOKS.keys())
    if (!(await attempt(format, source)).some(isBad)) return `; --format ${format} would read it`;
  return '';
}

function pairsOf(items: readonly LoadItem[]): Uint8Array[] {
  return items.flatMap((item) => ('key' in item ? [item.key, item.value] : []));
}
