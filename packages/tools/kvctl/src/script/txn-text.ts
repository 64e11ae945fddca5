/**
 * Reads transactions that users write in JSON. Keys and values are text, or hex or base64 with --hex or
 * --base64.
 */
import { JsonText, parseTxnBody, parseTxnJson, readTxnJson, type TxnParts } from '@kvd/store-protocol';
import { type Encoding, parseBytes } from '../io/bytes.js';

/** The fields that hold keys and values. */
const BYTES_FIELDS = ['key', 'value', 'prefix', 'from', 'to'];

/** @throws KvdError as parseTxnJson; CliError usage when a field is not valid in `encoding` */
export function parseTxnText(text: string, encoding: Encoding): TxnParts {
  if (encoding === 'text') return parseTxnJson(text);
  let json: unknown;
  try {
    json = parseTxnBody(text);
  } catch {
    // Invalid JSON. parseTxnJson() below reports the error.
    return parseTxnJson(text);
  }
  return readTxnJson(withBase64(json, encoding));
}

/** Replaces `key` by `keyBase64`, and so on. Other mistakes are left for readTxnJson to report. */
function withBase64(json: unknown, encoding: Encoding): unknown {
  if (Array.isArray(json)) return json.map((item) => withBase64(item, encoding));
  if (typeof json !== 'object' || json === null || json instanceof JsonText) return json;
  const fields = Object.entries(json).map(([name, value]: [string, unknown]) => {
    // The fields of this operation are not bytes, whatever their names.
    if (name === 'complete') return [name, value];
    if (typeof value !== 'string' || !BYTES_FIELDS.includes(name)) return [name, withBase64(value, encoding)];
    return [`${name}Base64`, Buffer.from(parseBytes(value, encoding)).toString('base64')];
  });
  return Object.fromEntries(fields);
}
