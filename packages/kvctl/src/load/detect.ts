/** Format detection for files loaded without --format: by extension, or else by content. */
import { firstContentLine, isBadEntry, type LoadEntry, type LoadItem } from './entry.js';
import { isEnv } from './env.js';
import type { LoadFormat } from './formats.js';
import { isEntryLine } from './json.js';
import { parseAs, type LoadSource } from './parse.js';

/** Matches the start of JSON, or a comment before it. The parser reports any errors. */
const LIKE_JSON = /^\s*([[{]|\/[/*])/;
const SECTION = /^[ \t]*\[\[? *[^\s"{}[\]][^\n[\]]*\]\]?[ \t]*([;#].*)?$/m;

/**
 * Heuristics for configuration files and the listings of other stores. If two formats yield the same entries, the first
 * is reported.
 */
const FORMAT_DETECTORS = new Map<LoadFormat, (text: string) => boolean>([
  ['toml', (text) => SECTION.test(text)],
  ['ini', (text) => SECTION.test(text) || /^;/m.test(text)],
  ['yaml', (text) => /^(---|%YAML|[^:=]+:(\s|$))/.test(firstContentLine(text))],
  ['consul-text', (text) => /^[^\s:=]+:/.test(text)],
  // Any two lines could be a key and its value, so require a slash in the key.
  ['etcd-text', (text) => /^[^\s:=/]*\/[^\s:=]*\n/.test(text)],
]);

const UNKNOWN =
  'not JSON, not a table with the columns key and value, and not NAME=value; specify the format with --format';

/** Reads the file strictly in the format that its name implies. */
export async function readByExtension(format: LoadFormat, source: LoadSource): Promise<LoadItem[]> {
  if (format === 'json') return parseAs('auto', source);
  // The INI and .properties parsers would accept the lines of a dump and produce garbage.
  if ((format === 'ini' || format === 'properties') && isDump(source.text))
    return [{ line: 1, problem: `it is JSON, but its extension indicates ${format}`, isFatal: true }];
  const items = await parseAs(format, source);
  const isSettings = format !== 'csv' && format !== 'tsv' && format !== 'env';
  return isSettings ? [{ line: 1, note: `read as ${format}` }, ...items] : items;
}

/** Detects the format from the content. JSON, tables and NAME=value take precedence. */
export async function readByContent(source: LoadSource): Promise<LoadItem[]> {
  const { text } = source;
  if (isJson(text)) return parseAs('auto', source);
  if (await isTable(text)) return parseAs('csv', source);
  let likely = [...FORMAT_DETECTORS].filter(([, matches]) => matches(text)).map(([format]) => format);
  if (isEnv(text)) {
    const items = await parseAs('env', source);
    if (!items.some(isBadEntry)) return [...(await noteOnToml(items, source)), ...items];
    likely = likely.filter((format) => format === 'toml' || format === 'ini');
    if (likely.length === 0) return items;
  }
  const attempts: { format: LoadFormat; items: LoadItem[] }[] = [];
  for (const format of likely) attempts.push({ format, items: await parseAs(format, source) });
  const [first, ...others] = attempts.filter(({ items }) => !items.some(isBadEntry));
  if (first === undefined) {
    // The format that got furthest is the likeliest.
    const [{ line, problem } = { line: 1, problem: UNKNOWN }] = attempts
      .flatMap(({ items }) => items.filter(isBadEntry))
      .sort((a, b) => b.line - a.line);
    // Invalid YAML often parses as INI, which would lose its nesting.
    const advice = likely.includes('yaml')
      ? ''
      : await suggestFirstValidFormat(FORMAT_DETECTORS.keys(), source);
    return [{ line, problem: problem + advice, isFatal: true }];
  }
  const other = others.find(({ items }) => !haveSameEntries(items, first.items));
  if (other === undefined) return [{ line: 1, note: `read as ${first.format}` }, ...first.items];
  const problem = `--format ${first.format} and --format ${other.format} read different entries from it; specify one of them`;
  return [{ line: 1, problem, isFatal: true }];
}

/** Suggests a format that can read a file whose content does not match its name. Empty if there is none. */
export async function suggestOtherFormat(format: LoadFormat, source: LoadSource): Promise<string> {
  const { text } = source;
  if (isDump(text)) return format === 'json' ? '' : '; --format jsonl would read it';
  const candidates: LoadFormat[] = [];
  if (isJson(text)) candidates.push('json');
  if (await isTable(text)) candidates.push('csv', 'tsv');
  if (isEnv(text)) candidates.push('env');
  // Invalid YAML often parses as INI or as a listing, and invalid JSON as YAML, yielding entries other than the
  // intended ones.
  if (format !== 'yaml' && !isJson(text))
    for (const [candidate, matches] of FORMAT_DETECTORS) if (matches(text)) candidates.push(candidate);
  return suggestFirstValidFormat(
    candidates.filter((candidate) => candidate !== format),
    source,
  );
}

async function suggestFirstValidFormat(formats: Iterable<LoadFormat>, source: LoadSource): Promise<string> {
  for (const format of formats)
    if (!(await parseAs(format, { ...source, isAutoDetected: false })).some(isBadEntry))
      return `; --format ${format} would read it`;
  return '';
}

/** TOML without a [table] is also NAME=value, but its arrays and escapes mean something else. */
async function noteOnToml(asEnv: readonly LoadItem[], source: LoadSource): Promise<LoadItem[]> {
  if (!/[[{\\]/.test(source.text)) return [];
  const asToml = await parseAs('toml', source);
  if (asToml.some(isBadEntry) || haveSameEntries(asEnv, asToml)) return [];
  return [{ line: 1, note: 'read as env; it is also TOML, and --format toml reads other entries from it' }];
}

function isJson(text: string): boolean {
  // An INI [section] starts like JSON.
  return LIKE_JSON.test(text) && !(SECTION.exec(text.trimStart())?.index === 0 && /[=:]/.test(text));
}

function isDump(text: string): boolean {
  return isEntryLine(firstContentLine(text));
}

async function isTable(text: string): Promise<boolean> {
  return (await import('./csv.js')).findHeader(text) !== undefined;
}

function haveSameEntries(a: readonly LoadItem[], b: readonly LoadItem[]): boolean {
  const isEntry = (item: LoadItem): item is LoadEntry => 'key' in item;
  const left = a.filter(isEntry);
  const right = b.filter(isEntry);
  return (
    left.length === right.length &&
    left.every(({ key, value }, index) => {
      const other = right[index];
      return (
        other !== undefined &&
        Buffer.compare(key, other.key) === 0 &&
        Buffer.compare(value, other.value) === 0
      );
    })
  );
}
