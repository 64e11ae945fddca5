/**
 * Reads the fields of a queue's JSON records. Any client with write permission can store arbitrary bytes in their
 * place, so a field that is missing or has the wrong type is undefined. User data stays JSON text, because parsing it
 * would round large numbers, and formatting deeply nested values would overflow the stack. No I/O.
 */
import { type Bytes, bytesOf, textOf } from '../api/bytes.js';
import type { JobRef } from './paths.js';

export class JsonRecord {
  /** The JSON text of each field. Empty if the record is not a JSON object. */
  readonly members: ReadonlyMap<string, string>;

  constructor(json = '') {
    this.members = isJsonObject(json) ? splitMembers(json) : new Map();
  }

  static fromBytes(value: Bytes = ''): JsonRecord {
    return new JsonRecord(textOf(value) ?? '');
  }

  json(name: string): string | undefined {
    return this.members.get(name);
  }

  /** A string field, in UTF-8. */
  bytes(name: string): Bytes | undefined {
    const json = this.json(name);
    return json?.startsWith('"') ? bytesOf(JSON.parse(json)) : undefined;
  }

  /** A field that is a non-negative integer. */
  integer(name: string): number | undefined {
    const value = Number(this.json(name));
    return Number.isSafeInteger(value) && value >= 0 ? value : undefined;
  }

  record(name: string): JsonRecord {
    return new JsonRecord(this.json(name));
  }

  /** The job that the fields `queue` and `id` name. */
  jobRef(): JobRef | undefined {
    const queue = this.bytes('queue');
    const id = this.bytes('id');
    return queue && id ? { queue, id } : undefined;
  }
}

function isJsonObject(json: string): boolean {
  try {
    JSON.parse(json);
    return json.trimStart().startsWith('{');
  } catch {
    return false;
  }
}

/** @param json a valid JSON object */
function splitMembers(json: string): Map<string, string> {
  const parts = jsonElements(json);
  const members = new Map<string, string>();
  for (let i = 0; i < parts.length; i += 2) members.set(JSON.parse(parts[i] ?? ''), parts[i + 1] ?? '');
  return members;
}

/** Splits a valid JSON array into the text of its elements, or an object into its names and values in turn. */
export function jsonElements(json: string): string[] {
  const parts: string[] = [];
  let depth = 0;
  let isInString = false;
  let partStart = json.search(/[[{]/) + 1;
  for (let at = 0; at < json.length; at += 1) {
    const char = json.charAt(at);
    if (isInString) {
      if (char === '\\') at += 1;
      else if (char === '"') isInString = false;
      continue;
    }
    if (depth === 1 && ':,]}'.includes(char)) {
      const part = json.slice(partStart, at).trim();
      if (part !== '') parts.push(part);
      partStart = at + 1;
    }
    if (char === '"') isInString = true;
    else if (char === '{' || char === '[') depth += 1;
    else if (char === '}' || char === ']') depth -= 1;
  }
  return parts;
}
