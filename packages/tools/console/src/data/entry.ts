/** Reads one key for the console's key browser (`GET /v1/kv`). */
import { type Bytes, readBytesField, percentEncode } from '../api/bytes.js';
import { readAllLines } from '../api/streams.js';

export interface Entry {
  readonly value: Bytes;
  readonly modRevision: number;
  readonly version: number;
  /** Absent if the key is not attached to a lease. */
  readonly lease?: string;
  /** When the key expires, in ms since 1970. Absent if it has no TTL. */
  readonly expiresMs?: number;
}

/** Tells the user what their write has done. It is shown only while the key is as that write has left it. */
export interface Confirmation {
  readonly text: string;
  /** Undefined if the write has deleted the key. */
  readonly modRevision: number | undefined;
}

/**
 * Reads a key at `revision` (0: the current state). Returns null if the key does not exist. The request scans the range
 * that holds only this key, because a scan does not report a missing key as an error.
 *
 * @throws ApiError
 */
export async function readEntry(key: Bytes, revision: number, signal: AbortSignal): Promise<Entry | null> {
  const [line] = await readAllLines<Entry>(
    `/v1/kv?from=${percentEncode(key)}&to=${percentEncode(`${key}\0`)}${revisionParameter(revision)}`,
    { signal },
  );
  return line === undefined ? null : { ...line, value: readBytesField(line, 'value') };
}

/** The query parameter for reading at a past revision. 0 means the current state. */
export function revisionParameter(revision: number): string {
  return revision === 0 ? '' : `&revision=${revision}`;
}
