/** Reads one key (`GET /v1/kv`). */
import { type Bytes, bytesIn, encoded } from '../api/bytes.js';
import { allLines } from '../api/streams.js';

export interface Entry {
  readonly value: Bytes;
  readonly modRevision: number;
  readonly version: number;
  /** Absent if the key is not attached to a lease. */
  readonly lease?: string;
}

/**
 * Returns null if the key does not exist. It uses a single-key scan, for which a missing key is not an error.
 * @throws ApiError
 */
export async function readEntry(name: Bytes, then: number, signal: AbortSignal): Promise<Entry | null> {
  const [line] = await allLines<Entry>(
    `/v1/kv?from=${encoded(name)}&to=${encoded(`${name}\0`)}${atRevision(then)}`,
    { signal },
  );
  return line === undefined ? null : { ...line, value: bytesIn(line, 'value') };
}

/** The query parameter for reading at a past revision. 0 means the current state. */
export function atRevision(revision: number): string {
  return revision === 0 ? '' : `&revision=${revision}`;
}
