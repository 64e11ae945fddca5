/**
 * Chooses the parser for `kvctl load FILE` without --format: by the file's extension, or else by its content. The
 * candidates are JSON (including `kvctl dump` output, which is JSON Lines), CSV, .env, TOML, INI, YAML, and the text
 * output of `etcdctl get` or `consul kv get`.
 *
 * Parsing yields LoadItems: entries to store, errors (`problem`), and remarks for the user (`note`). An error with
 * `isFatal` concerns the whole file. The format 'auto' makes parseAs() choose among the JSON formats.
 */
import { firstContentLine, isBadEntry, type LoadEntry, type LoadItem } from './entry.js';
import { isEnv } from './env.js';
import type { LoadFormat } from './formats.js';
import { isEntryLine } from './json.js';
import { parseAs, type LoadSource } from './parse.js';

/** Matches the start of JSON, or a comment before it. The parser reports any errors. */
const LIKE_JSON = /^\s*([[{]|\/[/*])/;
/** Matches a line that is an INI or TOML section header, `[name]` or `[[name]]`, optionally followed by a comment. */
const SECTION = /^[ \t]*\[\[? *[^\s"{}[\]][^\n[\]]*\]\]?[ \t]*([;#].*)?$/m;

/**
 * For each of the less distinctive formats, a test of whether a text may be in that format. If two formats yield the
 * same entries, the one listed first is reported to the user.
 */
const FORMAT_DETECTORS = new Map<LoadFormat, (text: string) => boolean>([
  ['toml', (text) => SECTION.test(text)],
  ['ini', (text) => SECTION.test(text) || /^;/m.test(text)],
  ['yaml', (text) => /^(---|%YAML|[^:=]+:(\s|$))/.test(firstContentLine(text))],
  ['consul-text', (text) => /^[^\s:=]+:/.test(text)],
  // etcdctl prints keys and values on alternate lines. Any text looks like that, so require a slash in the first key.
  ['etcd-text', (text) => /^[^\s:=/]*\/[^\s:=]*\n/.test(text)],
]);

const UNKNOWN_FORMAT_MESSAGE =
  'not JSON, not a table with the columns key and value, and not NAME=value; specify the format with --format';

/** Reads the file strictly in the format that its name implies. */
export async function readByExtension(format: LoadFormat, source: LoadSource): Promise<LoadItem[]> {
  if (format === 'json') return parseAs('auto', source);
  // The INI and .properties parsers would accept `kvctl dump` output and produce garbage.
  if ((format === 'ini' || format === 'properties') && isDump(source.text))
    return [{ line: 1, problem: `it is JSON, but its extension indicates ${format}`, isFatal: true }];
  const items = await parseAs(format, source);
  const isConfigFormat = format !== 'csv' && format !== 'tsv' && format !== 'env';
  return isConfigFormat ? [{ line: 1, note: `read as ${format}` }, ...items] : items;
}

/**
 * Detects the format from the content. JSON, CSV and .env are tried first. Otherwise the text is parsed in every format
 * whose detector matches, and all formats that parse it without errors must yield the same entries.
 */
export async function readByContent(source: LoadSource): Promise<LoadItem[]> {
  const { text } = source;
  if (isJson(text)) return parseAs('auto', source);
  if (await isCsv(text)) return parseAs('csv', source);
  let candidates = [...FORMAT_DETECTORS].filter(([, matches]) => matches(text)).map(([format]) => format);
  if (isEnv(text)) {
    const items = await parseAs('env', source);
    if (!items.some(isBadEntry)) return [...(await noteOnToml(items, source)), ...items];
    // It begins with NAME=value but is not a valid .env file. Only TOML and INI have such lines too.
    candidates = candidates.filter((format) => format === 'toml' || format === 'ini');
    if (candidates.length === 0) return items;
  }
  return readIfUnambiguous(candidates, source);
}

/** The result of parsing the text in one format. */
interface ParseAttempt {
  readonly format: LoadFormat;
  readonly items: LoadItem[];
}

/** Parses the text in each format. Returns a fatal error if none succeeds, or if two yield different entries. */
async function readIfUnambiguous(formats: readonly LoadFormat[], source: LoadSource): Promise<LoadItem[]> {
  const attempts: ParseAttempt[] = [];
  for (const format of formats) attempts.push({ format, items: await parseAs(format, source) });
  const [first, ...others] = attempts.filter(({ items }) => !items.some(isBadEntry));
  if (first === undefined) return [await likeliestError(attempts, source)];
  const other = others.find(({ items }) => !haveSameEntries(items, first.items));
  if (other === undefined) return [{ line: 1, note: `read as ${first.format}` }, ...first.items];
  const problem = `--format ${first.format} and --format ${other.format} read different entries from it; specify one of them`;
  return [{ line: 1, problem, isFatal: true }];
}

/** When all attempts failed: returns the error on the latest line, since the format that got furthest is likeliest. */
async function likeliestError(attempts: readonly ParseAttempt[], source: LoadSource): Promise<LoadItem> {
  const errors = attempts.flatMap(({ items }) => items.filter(isBadEntry)).sort((a, b) => b.line - a.line);
  const { line, problem } = errors[0] ?? { line: 1, problem: UNKNOWN_FORMAT_MESSAGE };
  // Suggest no other format for what looks like YAML: invalid YAML often parses as INI, which would lose its nesting.
  const looksLikeYaml = attempts.some(({ format }) => format === 'yaml');
  const advice = looksLikeYaml ? '' : await suggestFirstValidFormat(FORMAT_DETECTORS.keys(), source);
  return { line, problem: problem + advice, isFatal: true };
}

/**
 * For a file that failed to parse as `format`: returns a suffix for the error message that suggests a format that can
 * read the file, or '' if there is none.
 */
export async function suggestOtherFormat(format: LoadFormat, source: LoadSource): Promise<string> {
  const { text } = source;
  if (isDump(text)) return format === 'json' ? '' : '; --format jsonl would read it';
  const candidates: LoadFormat[] = [];
  if (isJson(text)) candidates.push('json');
  if (await isCsv(text)) candidates.push('csv', 'tsv');
  if (isEnv(text)) candidates.push('env');
  // Make no further guesses for YAML or JSON. Invalid YAML often parses as INI or as etcdctl or consul output, and
  // invalid JSON as YAML, but with the wrong entries.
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

/**
 * TOML without section headers is also a valid .env file, but its arrays and escapes mean something else there. Returns
 * a note if reading the text as TOML would give different entries.
 */
async function noteOnToml(asEnv: readonly LoadItem[], source: LoadSource): Promise<LoadItem[]> {
  if (!/[[{\\]/.test(source.text)) return [];
  const asToml = await parseAs('toml', source);
  if (asToml.some(isBadEntry) || haveSameEntries(asEnv, asToml)) return [];
  return [{ line: 1, note: 'read as env; it is also TOML, and --format toml reads other entries from it' }];
}

function isJson(text: string): boolean {
  if (!LIKE_JSON.test(text)) return false;
  // An INI file that begins with [section] looks like a JSON array. Treat it as INI if it also has = or : somewhere.
  const isIni = SECTION.exec(text.trimStart())?.index === 0 && /[=:]/.test(text);
  return !isIni;
}

/** True if the text begins like `kvctl dump` output: one JSON object per line, each with a key and a value. */
function isDump(text: string): boolean {
  return isEntryLine(firstContentLine(text));
}

async function isCsv(text: string): Promise<boolean> {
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
