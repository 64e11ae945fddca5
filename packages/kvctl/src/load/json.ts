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
  const reader = new JsonReader(text);
  const items: LoadItem[] = [];
  const settings = new SettingsFlattener(encoding, text.length);
  /** The value of each etcd entry. etcdctl omits empty values; if all are missing, the export had only keys. */
  const etcdValues: unknown[] = [];
  const rawTextOf = ({ start, end }: JsonNode): string => text.slice(start, end);
  const textOf = (node: JsonNode): string | null =>
    node.type === 'string' ? node.text : rawTextOf(node) === 'null' ? null : rawTextOf(node);

  function addEntry(node: JsonNode, exportFormat = format): void {
    const line = reader.lineAt(node.start);
    const fields = JSON.parse(rawTextOf(node)) as JsonFields;
    if (node.type !== 'object') return void items.push(entryOf(fields, line, encoding));
    const { key = fields['Key'], value, lease } = fields;
    switch (exportFormat === 'auto' ? exportFormatOf(fields) : exportFormat) {
      case 'etcd':
        etcdValues.push(value);
        items.push(readEntry({ keyBase64: key, valueBase64: value ?? '', lease }, line, 'text'));
        break;
      case 'consul':
        items.push(readEntry({ key, valueBase64: value ?? fields['Value'] ?? '' }, line, 'text'));
        break;
      default: {
        const valueNode = findMember(node, /^value$/);
        items.push(readEntry({ ...fields, value: valueNode && textOf(valueNode) }, line, encoding));
      }
    }
  }

  /**
   * Adds every leaf below `node` as a setting. `document` is the offset of the top-level document, or undefined to skip
   * the check for conflicts between documents. `start` is the offset whose line is reported for the setting.
   */
  function addSettings(node: JsonNode, path: Path, document: number | undefined, start = node.start): void {
    if (node.type === 'object' && node.members.length > 0) {
      // As with JSON.parse, the last member with a given name completely replaces earlier ones.
      const lastMemberByName = new Map(node.members.map((member) => [member.name, member]));
      for (const member of node.members) {
        const { name, value, start: nameAt } = member;
        if (lastMemberByName.get(name) === member) addSettings(value, [...path, name], document, nameAt);
        else
          settings.note(
            reader.lineAt(nameAt),
            `skipped ${shortened(name)}: it is a duplicate, and the later one is used`,
          );
      }
    } else if (node.type === 'array' && node.items.length > 0)
      for (const [index, item] of node.items.entries()) addSettings(item, [...path, index], document);
    else {
      // A `plain` node is a number, a boolean or null. An empty object or array gets the text null, and is skipped.
      const isScalar = node.type === 'string' || node.type === 'plain';
      settings.add({ line: reader.lineAt(start), path, text: isScalar ? textOf(node) : null }, document);
    }
  }

  /**
   * True for an object with a "key" member. If it has no "value", it is normally reported as a bad entry. With --format
   * json it is read as settings instead, one of which is named "key".
   */
  const isEntry = (node: JsonNode): boolean =>
    findMember(node, /^key(Base64)?$/i) !== undefined &&
    (format !== 'json' || findMember(node, /^value(Base64)?$/i) !== undefined);

  try {
    for (let node = reader.next(); node !== null; node = reader.next()) {
      const [header, kvs] = [findMember(node, /^header$/), findMember(node, /^kvs$/)];
      // `etcdctl get -w json` prints {"header":…,"kvs":[…]}, and omits "kvs" if it found no keys.
      const isEtcd = kvs?.type === 'array' ? header?.type === 'object' : findMember(header, /^cluster_id$/);
      if (format !== 'json' && isEtcd) {
        if (kvs?.type === 'array') for (const item of kvs.items) addEntry(item, 'etcd');
      } else if (node.type === 'array' && (format !== 'json' || node.items.some(isEntry))) {
        for (const item of node.items) addEntry(item);
      } else if (isEntry(node) || node.type === 'string' || node.type === 'plain') addEntry(node);
      else addSettings(node, [], isSinglePair(node) ? undefined : node.start);
    }
  } catch (error) {
    throw toTextError(error);
  }
  if (etcdValues.length > 0 && etcdValues.every((value) => value === undefined))
    throw new TextError(KEYS_ONLY);
  const firstBadEntry = items.find(isBadEntry);
  if (
    format === 'auto' &&
    firstBadEntry !== undefined &&
    items.every(isBadEntry) &&
    loadsAsSettings(text, encoding)
  )
    throw new TextError(
      `${firstBadEntry.problem}; --format json reads it as settings, whose paths become keys`,
      firstBadEntry.line,
    );
  return [...items, ...settings.items].sort((a, b) => a.line - b.line);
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

/**
 * True for a document with one scalar member, such as {"name": "value"}. It is exempt from the check for conflicts
 * between documents: a later document that sets the name replaces it entirely, so the two cannot blend.
 */
function isSinglePair(node: JsonNode): boolean {
  const [member, secondMember] = node.type === 'object' ? node.members : [];
  return secondMember === undefined && (member?.value.type === 'string' || member?.value.type === 'plain');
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
