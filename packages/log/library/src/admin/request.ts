/** Reads the parts of a request that several routes share. */
import type { IncomingMessage } from 'node:http';
import type { LogQuery } from '@kvd/host';
import { KvdError, TIMEOUT_MS_MAX } from '@kvd/protocol';

const DEFAULT_TIMEOUT_MS = 5_000;

export function pathOf({ url = '' }: IncomingMessage): string {
  const end = url.indexOf('?');
  return end < 0 ? url : url.slice(0, end);
}

/** The header `Kvd-Timeout-Ms`. @throws KvdError KVD_BAD_REQUEST */
export function timeoutOf({ headers }: IncomingMessage): number {
  const text = String(headers['kvd-timeout-ms'] ?? DEFAULT_TIMEOUT_MS);
  if (/^[1-9]\d*$/.test(text) && Number(text) <= TIMEOUT_MS_MAX) return Number(text);
  throw new KvdError('KVD_BAD_REQUEST', `Kvd-Timeout-Ms must be an integer from 1 to ${TIMEOUT_MS_MAX}`);
}

/** The query of /v1/log. @throws KvdError KVD_BAD_REQUEST */
export function logQueryOf(request: IncomingMessage): LogQuery {
  const query = new URLSearchParams((request.url ?? '').slice(pathOf(request).length + 1));
  const { from, reader, ...others } = Object.fromEntries(query);
  const [unknown] = Object.keys(others);
  if (unknown !== undefined)
    throw new KvdError('KVD_BAD_REQUEST', `unknown parameter ${JSON.stringify(unknown)}`);
  if (from !== undefined && !(/^[1-9]\d*$/.test(from) && Number.isSafeInteger(Number(from))))
    throw new KvdError('KVD_BAD_REQUEST', 'from must be a slot, an integer of at least 1');
  if (reader !== undefined && !/^[\w-]{1,64}$/.test(reader))
    throw new KvdError('KVD_BAD_REQUEST', 'reader must have 1 to 64 letters, digits, - and _');
  return { from: from === undefined ? undefined : Number(from), reader };
}
