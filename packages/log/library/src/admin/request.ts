/** Reads the parts of a request that several routes share. */
import type { IncomingMessage } from 'node:http';
import { KvdError, TIMEOUT_MS_MAX } from '@kvd/protocol';

const DEFAULT_TIMEOUT_MS = 5_000;

export function pathOf({ url = '' }: IncomingMessage): string {
  return url.split('?', 1)[0] ?? '';
}

/** The header `Kvd-Timeout-Ms`. @throws KvdError KVD_BAD_REQUEST */
export function timeoutOf({ headers }: IncomingMessage): number {
  const text = String(headers['kvd-timeout-ms'] ?? DEFAULT_TIMEOUT_MS);
  if (/^[1-9]\d*$/.test(text) && Number(text) <= TIMEOUT_MS_MAX) return Number(text);
  throw new KvdError('KVD_BAD_REQUEST', `Kvd-Timeout-Ms must be an integer from 1 to ${TIMEOUT_MS_MAX}`);
}
