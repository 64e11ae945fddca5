/**
 * Parses JSON for `kvctl load`. A file may contain several documents, of two kinds. *Entries* state their key, as in
 * {"key":"a","value":"1"}: the lines of `kvctl dump`, arrays of such objects, and the exports of etcdctl and consul.
 * *Settings* are any other nested configuration, where the path becomes the key: {"db":{"port":1}} sets `db/port`. The
 * result is a list of LoadItems: entries, notes for the user, and problems. Values other than strings are stored
 * verbatim, so numbers keep all their digits.
 */
import {
  JsonError,
  type JsonFields,
  type JsonNode,
  JsonReader,
  parseBase64,
  parseJson,
  TextError,
  describeInvalidUtf8,
} from '@kvd/protocol';
import { isUtf8 } from 'node:buffer';
import type { LoadFormat } from './formats.js';
import type { Encoding } from '../io/bytes.js';
import { readLines } from '../io/input.js';
import { isBadEntry, KEYS_ONLY, type LoadItem, readEntry, shortened } from './entry.js';
import { type Path, SettingsFlattener } from './settings.js';

/** Fits the longest key and value with every byte escaped as \u00XX. */
export const LINE_BYTES_MAX = 8 * 1024 * 1024;

/** Streams one line at a time, so the file may be of any size. */
export async function* readJsonLines(
  input: AsyncIterable<Buffer>,
  encoding: Encoding,
  fromLine: number,
): AsyncGenerator<LoadItem> {
  for await (const { line, bytes } of readLines(input, LINE_BYTES_MAX)) {
    const text = bytes.toString('utf8').trim();
    if (line < fromLine || text === '') continue;
    try {
      yield isUtf8(bytes)
        ? entryOf(parseJson(text), line, encoding)
        : { line, problem: `${describeInvalidUtf8(bytes)}; use keyBase64 and valueBase64 for binary data` };
    } catch (error) {
      yield { line, problem: toTextError(error).why };
    }
  }
}

/** True for a line in the format of `kvctl dump`. */
export function isEntryLine(text: string): boolean {
  try {
    const fields = JSON.parse(text) as JsonFields;
    return (
      ('key' in fields || 'keyBase64' in fields) &&
      ('value' in fields || 'valueBase64' in fields) &&
      exportFormatOf(fields) === 'json'
    );
  } catch {
    return false;
  }
}

/** Identifies the program that wrote an entry by the fields that only it writes. */
function exportFormatOf(fields: JsonFields): LoadFormat {
  const hasFields = (...names: string[]): boolean => names.every((name) => name in fields);
  if (hasFields('key', 'create_revision', 'mod_revision')) return 'etcd';
  return hasFields('key', 'flags') || hasFields('Key', 'Flags') ? 'consul' : 'json';
}

/**
 * Parses a whole file. Each top-level JSON value in it is a document.
 *
 * @param format `etcd` and `consul` read entries as those programs export them, and `auto` decides that for each entry.
 *   `json` recognizes neither export, and reads as settings an object or array that has no entry.
 * @throws TextError if the text is not JSON
 */
export function readJson(text: string, format: LoadFormat, encoding: Encoding): LoadItem[] {
  const parser = new JsonFileParser(text, format, encoding);
  try {
    parser.readDocuments();
  } catch (error) {
    throw toTextError(error);
  }
  const { entries, etcdValues, settings } = parser;
  // etcdctl omits empty values. If all are missing, the export had only keys.
  if (etcdValues.length > 0 && etcdValues.every((value) => value === undefined))
    throw new TextError(KEYS_ONLY);
  // If no entry is valid, the file may be a configuration that merely looks like entries. Suggest the option for that.
  const firstBadEntry = entries.find(isBadEntry);
  const areAllBad = firstBadEntry !== undefined && entries.every(isBadEntry);
  if (format === 'auto' && areAllBad && loadsAsSettings(text, encoding))
    throw new TextError(
      `${firstBadEntry.problem}; --format json reads it as settings, whose paths become keys`,
      firstBadEntry.line,
    );
  return [...entries, ...settings.items].sort((a, b) => a.line - b.line);
}

/**
 * Sorts the documents of one file into entries and settings. A JsonNode is a parsed value with its offsets in the text.
 * Its type is `object`, `array`, `string`, or `plain` for a number, a boolean or null.
 */
class JsonFileParser {
  /** One item for each entry: the entry, or what is wrong with it. */
  readonly entries: LoadItem[] = [];
  readonly settings: SettingsFlattener;
  /** The "value" of each entry of an etcd export, or undefined where it is missing. */
  readonly etcdValues: unknown[] = [];
  private readonly reader: JsonReader;

  constructor(
    private readonly text: string,
    private readonly format: LoadFormat,
    private readonly encoding: Encoding,
  ) {
    this.reader = new JsonReader(text);
    this.settings = new SettingsFlattener(encoding, text.length);
  }

  readDocuments(): void {
    for (let node = this.reader.next(); node !== null; node = this.reader.next()) this.addDocument(node);
  }

  private addDocument(node: JsonNode): void {
    const { format } = this;
    const etcdEntries = format === 'json' ? null : entriesOfEtcdExport(node);
    if (etcdEntries !== null) {
      for (const item of etcdEntries) this.addEntry(item, 'etcd');
    } else if (
      node.type === 'array' &&
      (format !== 'json' || node.items.some((item) => this.isEntry(item)))
    ) {
      for (const item of node.items) this.addEntry(item, format);
      if (format === 'auto' && this.encoding === 'text' && this.isAlsoConsulImport(node.items))
        this.settings.note(
          this.reader.lineAt(node.start),
          'values without "flags" are stored as written; if they are base64 for consul kv import, --format consul decodes them',
        );
    } else if (this.isEntry(node) || isScalar(node)) {
      // A scalar is reported as a bad entry.
      this.addEntry(node, format);
    } else {
      // Two documents may not set the same name: {"hosts":["a","b"]} followed by {"hosts":["c"]} would leave the hosts
      // c and b. A document such as {"port":1} is exempt, because a later {"port":2} simply replaces its one key.
      this.addSettings(node, [], isSinglePair(node) ? null : node.start);
    }
  }

  /** True if `--format consul` would accept these entries too, but store other values. Consul does not require "flags". */
  private isAlsoConsulImport(items: readonly JsonNode[]): boolean {
    let differs = false;
    for (const item of items) {
      if (item.type !== 'object') return false;
      const fields = JSON.parse(this.rawTextOf(item)) as JsonFields;
      const value = fields['value'] ?? '';
      if (typeof value !== 'string' || !isPaddedBase64(value)) return false;
      differs ||= value !== '' && exportFormatOf(fields) === 'json';
    }
    return differs;
  }

  /**
   * True for an object with a "key" member. If it has no "value", it is normally reported as a bad entry. With --format
   * json it is read as settings instead, one of which is named "key".
   */
  private isEntry(node: JsonNode): boolean {
    if (findMember(node, /^key(Base64)?$/i) === undefined) return false;
    return this.format !== 'json' || findMember(node, /^value(Base64)?$/i) !== undefined;
  }

  private addEntry(node: JsonNode, exportFormat: LoadFormat): void {
    const { entries, encoding } = this;
    const line = this.reader.lineAt(node.start);
    const fields = JSON.parse(this.rawTextOf(node)) as JsonFields;
    if (node.type !== 'object') {
      entries.push(entryOf(fields, line, encoding));
      return;
    }
    // Some of consul's output capitalizes the field names.
    const { key = fields['Key'], value, lease } = fields;
    switch (exportFormat === 'auto' ? exportFormatOf(fields) : exportFormat) {
      case 'etcd':
        this.etcdValues.push(value);
        entries.push(readEntry({ keyBase64: key, valueBase64: value ?? '', lease }, line, 'text'));
        break;
      case 'consul':
        entries.push(readEntry({ key, valueBase64: value ?? fields['Value'] ?? '' }, line, 'text'));
        break;
      default: {
        const valueNode = findMember(node, /^value$/);
        entries.push(
          readEntry({ ...fields, value: valueNode && this.valueTextOf(valueNode) }, line, encoding),
        );
      }
    }
  }

  /**
   * Adds every leaf below `node` as a setting.
   * @param documentId identifies the top-level document, so that `settings` can reject a name that another document has
   *   set; null for a document that is exempt from that check
   * @param offset the offset in the text whose line is reported for the setting
   */
  private addSettings(node: JsonNode, path: Path, documentId: number | null, offset = node.start): void {
    const { reader, settings } = this;
    if (node.type === 'object' && node.members.length > 0) {
      // As with JSON.parse, the last member with a given name completely replaces earlier ones.
      const lastMemberByName = new Map(node.members.map((member) => [member.name, member]));
      for (const member of node.members) {
        const { name, value, start: nameOffset } = member;
        if (lastMemberByName.get(name) === member)
          this.addSettings(value, [...path, name], documentId, nameOffset);
        else
          settings.note(
            reader.lineAt(nameOffset),
            `skipped ${shortened(name)}: it is a duplicate, and the later one is used`,
          );
      }
    } else if (node.type === 'array' && node.items.length > 0) {
      for (const [index, item] of node.items.entries()) this.addSettings(item, [...path, index], documentId);
    } else {
      // An empty object or array gets the text null, and is skipped.
      const text = isScalar(node) ? this.valueTextOf(node) : null;
      settings.add({ line: reader.lineAt(offset), path, text }, documentId ?? undefined);
    }
  }

  /** The text to store for a value: the content of a string, null for null, and otherwise the JSON as written. */
  private valueTextOf(node: JsonNode): string | null {
    if (node.type === 'string') return node.text;
    const rawText = this.rawTextOf(node);
    return rawText === 'null' ? null : rawText;
  }

  private rawTextOf({ start, end }: JsonNode): string {
    return this.text.slice(start, end);
  }
}

/**
 * Returns the entries of an etcd export, or null if the document is none. `etcdctl get -w json` prints
 * {"header":…,"kvs":[…]}, and omits "kvs" if it found no keys.
 */
function entriesOfEtcdExport(document: JsonNode): readonly JsonNode[] | null {
  const header = findMember(document, /^header$/);
  const kvs = findMember(document, /^kvs$/);
  if (kvs?.type === 'array') return header?.type === 'object' ? kvs.items : null;
  return findMember(header, /^cluster_id$/) === undefined ? null : [];
}

function isPaddedBase64(text: string): boolean {
  const bytes = parseBase64(text);
  return bytes !== null && Buffer.from(bytes).toString('base64') === text.replace(/[\r\n]/g, '');
}

/** Whether the text would load without problems under --format json. */
function loadsAsSettings(text: string, encoding: Encoding): boolean {
  try {
    return !readJson(text, 'json', encoding).some(isBadEntry);
  } catch (error) {
    if (error instanceof TextError) return false;
    throw error;
  }
}

/** True for a document with one scalar member, such as {"name": "value"}. */
function isSinglePair(node: JsonNode): boolean {
  const [member, secondMember] = node.type === 'object' ? node.members : [];
  return member !== undefined && secondMember === undefined && isScalar(member.value);
}

function isScalar({ type }: JsonNode): boolean {
  return type === 'string' || type === 'plain';
}

/** Returns the value of the last member whose name matches, or undefined if there is none or `node` is no object. */
function findMember(node: JsonNode | undefined, name: RegExp): JsonNode | undefined {
  return node?.type === 'object'
    ? node.members.findLast((member) => name.test(member.name))?.value
    : undefined;
}

function entryOf(fields: unknown, line: number, encoding: Encoding): LoadItem {
  if (typeof fields === 'object' && fields !== null && !Array.isArray(fields))
    return readEntry(fields as JsonFields, line, encoding);
  return { line, problem: 'not an object with "key" and "value"' };
}

/** Converts a JSON syntax error to an error for the user. Rethrows any other error. */
function toTextError(error: unknown): TextError {
  if (!(error instanceof JsonError)) throw error;
  return new TextError(`not JSON: column ${error.column}: ${error.why}`, error.line);
}
