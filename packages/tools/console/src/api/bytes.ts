/**
 * Byte strings. Keys and values can contain arbitrary bytes, so the console represents them as strings with one
 * character per byte. This is lossless, sorts in the same order as on the replicas, and can be used as a Map key.
 */
export type Bytes = string;

const strictDecoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const encoder = new TextEncoder();

export function bytesOf(text: string): Bytes {
  return fromArray(encoder.encode(text));
}

export function fromArray(array: Uint8Array): Bytes {
  let bytes = '';
  // Convert in chunks, because the number of arguments of a call is limited.
  for (let i = 0; i < array.length; i += 8192) bytes += String.fromCharCode(...array.subarray(i, i + 8192));
  return bytes;
}

export function toArray(bytes: Bytes): Uint8Array<ArrayBuffer> {
  return Uint8Array.from(bytes, (char) => char.charCodeAt(0));
}

/**
 * Reads a key or value from a JSON response. The HTTP API sends UTF-8 as text (`{"key": "a"}`), and other bytes as
 * base64 in a field with a suffix (`{"keyBase64": "/w=="}`). Returns an empty string if both fields are absent.
 */
export function readBytesField(fields: object, name: string): Bytes {
  const text: unknown = Reflect.get(fields, name);
  if (typeof text === 'string') return bytesOf(text);
  const base64: unknown = Reflect.get(fields, `${name}Base64`);
  return typeof base64 === 'string' ? atob(base64) : '';
}

/** Builds a request field: text if possible, otherwise base64. */
export function bytesField(name: string, bytes: Bytes): object {
  const text = textOf(bytes);
  return text === null ? { [`${name}Base64`]: btoa(bytes) } : { [name]: text };
}

/** Decodes UTF-8. Returns null if the bytes are not valid UTF-8. */
export function textOf(bytes: Bytes): string | null {
  try {
    return strictDecoder.decode(toArray(bytes));
  } catch {
    return null;
  }
}

/** True if the bytes can be displayed and edited as text. */
export function isText(bytes: Bytes): boolean {
  return !bytes.includes('\0') && textOf(bytes) !== null;
}

export function hexOf(bytes: Bytes, separator = ''): string {
  return Array.from(toArray(bytes), (char) => char.toString(16).padStart(2, '0')).join(separator);
}

/** Percent-encodes the bytes for a URL. */
export function percentEncode(bytes: Bytes): string {
  return bytes.replace(/[^\w.~/-]/g, (char) => `%${hexOf(char).toUpperCase()}`);
}

/**
 * Formats bytes for display. Invisible characters are escaped, as in `\x00`, because control characters and
 * bidirectional marks could make one key look like another.
 */
export function escapeForDisplay(bytes: Bytes): string {
  const text = textOf(bytes);
  const hex = (char: string): string => `\\x${hexOf(char)}`;
  if (text === null) return bytes.replace(/[^\x20-\x7e]/g, hex);
  return text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Co}]/gu, (char) =>
    char.length === 1 && char < '\x80' ? hex(char) : `\\u{${char.codePointAt(0)?.toString(16)}}`,
  );
}
