/**
 * Parses JSON for `kvctl load`. A file may contain several documents, of two kinds. *Entries* state their key, as in
 * {"key":"a","value":"1"}: the lines of `kvctl dump`, arrays of such objects, and the exports of etcdctl and consul.
 * *Settings* are any other nested configuration, where the path becomes the key: {"db":{"port":1}} sets `db/port`. Values
 * other than strings are stored verbatim, so numbers keep all their digits.
 */
import {
  decodeLines,
  jsonDocuments,
  JsonError,
  type JsonFields,
  type JsonNode,
  parseBase64,
  parseJson,
  TextError,
} from '@kvd/store-protocol';
import type { LoadFormat } from './formats.js';
import type { Encoding } from '../io/bytes.js';
import { isBadEntry, type LoadItem, readEntry, shortened } from './entry.js';
import type { ParsedFile } from './parsed-file.js';
import { type Path, SettingsFlattener } from './settings.js';

/** Fits the longest key and value with every byte escaped as \u00XX. */
export const LINE_BYTES_MAX = 8 * 1024 * 1024;

const NOT_AN_ENTRY = 'not an object with "key" and "value"';

/** Streams one line at a time, so the file may be of any size. @throws TextError */
export async function* readJsonLines(
  input: AsyncIterable<Buffer>,
  encoding: Encoding,
  fromLine: number,
): AsyncGenerator<LoadItem> {
  for await (const { line, text } of decodeLines(input, LINE_BYTES_MAX)) {
    if (line < fromLine || text.trim() === '') continue;
    try {
      yield entryOf(parseJson(text.trim()), line, encoding);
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
export function readJson(text: string, file: ParsedFile, format: LoadFormat, encoding: Encoding): void {
  const parser = new JsonFileParser(text, file, format, encoding);
  try {
    for (const document of jsonDocuments(text)) parser.addDocument(document);
  } catch (error) {
    throw toTextError(error, format === 'auto' ? '; for another format, use --format' : '');
  }
  // etcdctl omits empty values. If all are missing, loading the export would overwrite keys with empty values.
  if (parser.etcdKeyCount > 0 && parser.etcdValueCount === 0)
    throw new TextError('no key has a value: run etcdctl without --keys-only');
}

/** Sorts the documents of one file into entries and settings. */
class JsonFileParser {
  etcdKeyCount = 0;
  etcdValueCount = 0;
  private readonly settings: SettingsFlattener;

  constructor(
    private readonly text: string,
    private readonly file: ParsedFile,
    private readonly format: LoadFormat,
    private readonly encoding: Encoding,
  ) {
    this.settings = new SettingsFlattener(file, encoding, text.length);
  }

  addDocument(node: JsonNode): void {
    const { format } = this;
    const etcdEntries = format === 'json' ? null : entriesOfEtcdExport(node);
    if (etcdEntries !== null) {
      for (const item of etcdEntries) this.file.add(this.entryOf(item, 'etcd'));
      return;
    }
    const items = node.type === 'array' ? node.children : [node];
    const hasPair = items.some((item) => hasKey(item) && hasValue(item));
    // With --format json, an object with a "key" and no "value" is read as settings, one of which is named "key".
    const hasEntries = format === 'json' ? hasPair : node.type === 'array' || hasKey(node);
    if (!hasEntries && node.type !== 'scalar') {
      // Two documents may not set the same name: {"hosts":["a","b"]} followed by {"hosts":["c"]} would leave the hosts
      // c and b. A document such as {"port":1} is exempt, because a later {"port":2} simply replaces its one key.
      this.addSettings(node, [], isSinglePair(node) ? undefined : node.start);
      return;
    }
    if (
      format === 'auto' &&
      this.encoding === 'text' &&
      node.type === 'array' &&
      this.isAlsoConsulImport(items)
    )
      this.settings.note(
        node.line,
        'values without "flags" are stored as written; if they are base64 for consul kv import, --format consul decodes them',
      );
    const mayBeSettings = format === 'auto' && !hasPair && node.type !== 'scalar';
    for (const item of items) {
      const entry = this.entryOf(item, format);
      if (mayBeSettings && isBadEntry(entry))
        this.file.add({
          ...entry,
          problem: `${entry.problem}; --format json reads it as settings, whose paths become keys`,
        });
      else this.file.add(entry);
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

  private entryOf(node: JsonNode, exportFormat: LoadFormat): LoadItem {
    const { line } = node;
    if (node.type !== 'object') return { line, problem: NOT_AN_ENTRY };
    const fields = JSON.parse(this.rawTextOf(node)) as JsonFields;
    this.file.isDump = true;
    // Some of consul's output capitalizes the field names.
    const { key = fields['Key'], value, lease } = fields;
    switch (exportFormat === 'auto' ? exportFormatOf(fields) : exportFormat) {
      case 'etcd':
        this.etcdKeyCount++;
        if (value !== undefined) this.etcdValueCount++;
        return readEntry({ keyBase64: key, valueBase64: value ?? '', lease }, line, 'text');
      case 'consul':
        return readEntry({ key, valueBase64: value ?? fields['Value'] ?? '' }, line, 'text');
      default: {
        const valueNode = findMember(node, /^value$/);
        return readEntry({ ...fields, value: valueNode && this.valueTextOf(valueNode) }, line, this.encoding);
      }
    }
  }

  /**
   * Adds every leaf below `node` as a setting.
   * @param documentId identifies the top-level document, so that `settings` can reject a name that another document has
   *   set; undefined for a document that is exempt from that check
   */
  private addSettings(node: JsonNode, path: Path, documentId: number | undefined): void {
    const { type, line, children } = node;
    // An empty object or array gets the text null, and is skipped.
    if (children.length === 0)
      this.settings.add({ line, path, text: type === 'scalar' ? this.valueTextOf(node) : null }, documentId);
    // As with JSON.parse, the last member with a given name completely replaces earlier ones.
    const lastByName = new Map<string, JsonNode>();
    for (const child of children) if (child.name !== undefined) lastByName.set(child.name, child);
    for (const [index, child] of children.entries()) {
      const { name } = child;
      if (name === undefined || lastByName.get(name) === child)
        this.addSettings(child, [...path, name ?? index], documentId);
      else
        this.settings.note(
          child.line,
          `skipped ${shortened(name)}: it is a duplicate, and the later one is used`,
        );
    }
  }

  /** The text to store for a value: the content of a string, null for null, and otherwise the JSON as written. */
  private valueTextOf(node: JsonNode): string | null {
    const rawText = this.rawTextOf(node);
    return rawText === 'null' || rawText.startsWith('"') ? (JSON.parse(rawText) as string | null) : rawText;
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
  if (kvs?.type === 'array') return header?.type === 'object' ? kvs.children : null;
  return findMember(header, /^cluster_id$/) === undefined ? null : [];
}

function isPaddedBase64(text: string): boolean {
  const bytes = parseBase64(text);
  return bytes !== null && Buffer.from(bytes).toString('base64') === text.replace(/[\r\n]/g, '');
}

/** True for a document with one scalar member, such as {"name": "value"}. */
function isSinglePair({ type, children }: JsonNode): boolean {
  return type === 'object' && children.length === 1 && children[0]?.type === 'scalar';
}

const hasKey = (node: JsonNode): boolean => findMember(node, /^key(Base64)?$/i) !== undefined;
const hasValue = (node: JsonNode): boolean => findMember(node, /^value(Base64)?$/i) !== undefined;

/** Returns the last member whose name matches, or undefined if there is none or `node` is no object. */
function findMember(node: JsonNode | undefined, pattern: RegExp): JsonNode | undefined {
  return node?.children.findLast(({ name }) => name !== undefined && pattern.test(name));
}

function entryOf(fields: unknown, line: number, encoding: Encoding): LoadItem {
  if (typeof fields === 'object' && fields !== null && !Array.isArray(fields))
    return readEntry(fields as JsonFields, line, encoding);
  return { line, problem: NOT_AN_ENTRY };
}

/** Converts a JSON syntax error to an error for the user. Rethrows any other error. */
function toTextError(error: unknown, hint = ''): TextError {
  if (!(error instanceof JsonError)) throw error;
  return new TextError(`not JSON: column ${error.column}: ${error.why}${hint}`, error.line);
}
