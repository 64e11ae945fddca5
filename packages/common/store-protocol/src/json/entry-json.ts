/** The JSON encoding of keys, values, entries and lease ids; json.ts describes the conventions. */
import { isUtf8 } from 'node:buffer';
import type { Entry, LeaseId } from '../commands/base-types.js';

export type JsonFields = Readonly<Record<string, unknown>>;

/** `{ name: text }`, or `{ nameBase64: … }` when the bytes are not valid UTF-8. */
export function bytesField(name: string, bytes: Uint8Array): Readonly<Record<string, string>> {
  const fields: Record<string, string> = {};
  addBytes(fields, name, bytes);
  return fields;
}

function addBytes(fields: Record<string, unknown>, name: string, bytes: Uint8Array): void {
  const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  if (isUtf8(buffer)) fields[name] = buffer.toString('utf8');
  else fields[`${name}Base64`] = buffer.toString('base64');
}

/** Empty for an entry without a lease. */
export function leaseField(lease: LeaseId): Readonly<Record<string, string>> {
  return lease === 0 ? {} : { lease: String(lease) };
}

/**
 * A key with its value and metadata. The fields are assigned one by one, because merging smaller objects takes three
 * times as long, and a scan has thousands of entries.
 */
export function entryJson(entry: Entry, keysOnly = false): JsonFields {
  const fields: Record<string, unknown> = {};
  addBytes(fields, 'key', entry.key);
  if (!keysOnly) addBytes(fields, 'value', entry.value);
  fields['createRevision'] = entry.createRevision;
  fields['modRevision'] = entry.modRevision;
  fields['version'] = entry.version;
  if (entry.lease !== 0) fields['lease'] = String(entry.lease);
  if (entry.expiresMs !== undefined) fields['expiresMs'] = entry.expiresMs;
  return fields;
}

/** The id of a lease from its decimal text. Null when the text is not one. */
export function parseLease(text: string): LeaseId | null {
  const lease = /^[1-9]\d{0,15}$/.test(text) ? Number(text) : 0;
  return lease > 0 && Number.isSafeInteger(lease) ? lease : null;
}
