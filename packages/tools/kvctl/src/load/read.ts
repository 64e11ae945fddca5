/**
 * Reads a file for `kvctl load`, and yields its entries (keys and values), notes for the user, and problems. The format
 * comes from --format, else from the extension, else it is JSON. JSON lines are streamed and may be of any size. Other
 * formats are read and validated as a whole. The parsers that need a library are loaded only when they are used.
 */
import { decodeLines, decodeText, TextError } from '@kvd/store-protocol';
import type { Encoding } from '../io/bytes.js';
import { withLineFeeds } from '../io/input.js';
import type { LoadEntry, LoadItem } from './entry.js';
import { readEnv } from './env.js';
import { formatOfName, type LoadFormat } from './formats.js';
import { readIni } from './ini.js';
import { isEntryLine, LINE_BYTES_MAX, readJson, readJsonLines } from './json.js';
import { BadEntryError, ParsedFile } from './parsed-file.js';
import { readProperties } from './properties.js';
import { SettingsFlattener } from './settings.js';

/** Limit for all formats but JSON lines. */
const WHOLE_BYTES_MAX = 32 * 1024 * 1024;

export interface ReadOptions {
  readonly format?: LoadFormat;
  readonly encoding?: Encoding;
  /** The name of the file. Its extension decides the format, unless `format` is given. */
  readonly file?: string;
  /** Entries that begin before this line are skipped. */
  readonly fromLine?: number | undefined;
  /** Throws a KvdError for an entry that the cluster would reject, so that no part of the file is stored. */
  readonly validate?: (entry: LoadEntry) => void;
  /** Called before the first item if the file is a dump: its keys are those that the values had in a store. */
  readonly onDump?: () => void;
}

/** A file that is read as a whole yields all its entries and notes, or only its first problem. */
export async function* readEntries(
  input: AsyncGenerator<Buffer>,
  options: ReadOptions = {},
): AsyncGenerator<LoadItem> {
  const { format: givenFormat = 'auto', file = '', encoding = 'text', fromLine = 1, validate } = options;
  const format = givenFormat === 'auto' ? formatOfName(file) : givenFormat;
  const head: Buffer[] = [];
  try {
    if (format === 'jsonl' || (format === 'auto' && (await beginsWithEntry(input, head)))) {
      options.onDump?.();
      yield* readJsonLines(prepend(head, input), encoding, fromLine);
      return;
    }
    const parsed = new ParsedFile(fromLine, validate);
    await parse(decodeText(await readWhole(prepend(head, input))), format, parsed, options);
    if (parsed.isDump) options.onDump?.();
    yield* parsed.items();
  } catch (error) {
    if (error instanceof BadEntryError) yield error.entry;
    else if (error instanceof TextError) yield { line: error.line ?? 1, problem: error.why };
    else throw error;
  } finally {
    await input.return(undefined);
  }
}

/** Yields the items that were read ahead, and then the rest. */
export async function* prepend<T>(head: readonly T[], rest: AsyncIterable<T>): AsyncGenerator<T> {
  yield* head;
  yield* rest;
}

/**
 * True if the first line that is not blank is an entry in the format of `kvctl dump`. The input stays open, and the
 * chunks that were read are appended to `head`.
 */
async function beginsWithEntry(input: AsyncIterator<Buffer>, head: Buffer[]): Promise<boolean> {
  async function* readAhead(): AsyncGenerator<Buffer> {
    for (let bytes = 0; ;) {
      const chunk = await input.next();
      if (chunk.done === true) return;
      bytes += chunk.value.length;
      checkWholeSize(bytes);
      head.push(chunk.value);
      yield chunk.value;
    }
  }
  for await (const { text } of decodeLines(readAhead(), Number.POSITIVE_INFINITY))
    if (text.trim() !== '') return text.length <= LINE_BYTES_MAX && isEntryLine(text.trim());
  return false;
}

/** @throws TextError when it is too large */
async function readWhole(input: AsyncIterable<Buffer>): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let length = 0;
  for await (const chunk of input) {
    chunks.push(chunk);
    length += chunk.length;
    checkWholeSize(length);
  }
  return Buffer.concat(chunks);
}

function checkWholeSize(bytes: number): void {
  if (bytes > WHOLE_BYTES_MAX)
    throw new TextError(`only JSON lines, {"key","value"} each, may be larger than ${WHOLE_BYTES_MAX} bytes`);
}

/** @throws TextError, BadEntryError */
async function parse(
  text: string,
  format: LoadFormat,
  file: ParsedFile,
  { format: givenFormat, encoding = 'text' }: ReadOptions,
): Promise<void> {
  // Some formats keep the line endings inside a quoted value. A text without any LF ends its lines with CR.
  const rawText = text.includes('\n') ? text : withLineFeeds(text);
  const settings = new SettingsFlattener(file, encoding, text.length);
  switch (format) {
    case 'auto':
    case 'jsonl':
    case 'json':
    case 'etcd':
    case 'consul':
      return readJson(withLineFeeds(text), file, format, encoding);
    case 'env':
      for (const item of readEnv(rawText, encoding)) file.add(item);
      return;
    case 'csv':
    case 'tsv': {
      // Spreadsheets use any separator under either extension, so only --format restricts the candidates.
      const separators = givenFormat === 'tsv' ? ['\t'] : givenFormat === 'csv' ? [',', ';', '|'] : undefined;
      return (await import('./csv.js')).readTable(rawText, file, encoding, separators);
    }
    case 'yaml':
      return (await import('./yaml.js')).readYaml(withLineFeeds(text), settings);
    case 'toml':
      return (await import('./toml.js')).readToml(rawText, settings);
    case 'ini':
      return readIni(withLineFeeds(text), settings);
    case 'properties':
      return readProperties(withLineFeeds(text), settings);
  }
}
