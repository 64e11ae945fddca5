/**
 * The small JSON files of an archive. Each has a field `checksum`, because a flipped bit often leaves valid JSON.
 * Release 0.10.0 ignores that field, and writes none.
 */
import { crc32 } from 'node:zlib';

export function encodeCheckedJson(fields: object): Buffer {
  return Buffer.from(`${JSON.stringify({ ...fields, checksum: crc32(JSON.stringify(fields)) })}\n`);
}

/** Returns no fields if the text is damaged. */
export function decodeCheckedJson(text: string): Readonly<Record<string, unknown>> {
  try {
    const { checksum, ...fields } = { ...JSON.parse(text) } as Record<string, unknown>;
    return checksum === undefined || checksum === crc32(JSON.stringify(fields)) ? fields : {};
  } catch {
    return {};
  }
}
