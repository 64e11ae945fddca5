/** Streams a backup (GET /v1/snapshot) or the log (GET /v1/log) from a replica. */
import { KvdError, type TlsDialler } from '@kvd/client';
import { errorMessage, readErrorJson, whyNoKvd } from '@kvd/protocol';
import { once } from 'node:events';
import type { IncomingMessage } from 'node:http';
import { unavailable } from '../errors.js';
import { bodyOf, fieldsIn, notKvd, openRequest } from '../http.js';

export interface FetchOptions {
  /** Time for the replica to catch up with the cluster. */
  readonly timeoutMs: number;
  /** Aborts the transfer. */
  readonly signal: AbortSignal;
  /** Used to connect with TLS. Null for plaintext. */
  readonly tls: TlsDialler | null;
}

/**
 * The response may take this many times `timeoutMs` to start: the replica queries the leader, catches up, and waits for
 * its disk.
 */
const BEGIN_FACTOR = 3;
const BEGIN_GRACE_MS = 1_000;
/** The transfer fails when the replica sends nothing for this long. */
const STALL_MS = 30_000;
const BYTES_TYPE = 'application/octet-stream';

/**
 * Yields the whole response body or throws, possibly after part of it.
 * @throws KvdError if the replica rejects the request; CliError unavailable if the response is missing or incomplete
 */
export async function* fetchBytes(
  address: string,
  target: string,
  { timeoutMs, signal, tls }: FetchOptions,
): AsyncGenerator<Buffer> {
  const beginMs = BEGIN_FACTOR * timeoutMs + BEGIN_GRACE_MS;
  const request = openRequest(address, target, tls, {
    headers: { 'Kvd-Timeout-Ms': timeoutMs },
    signal,
    timeout: beginMs,
  });
  let begun = false;
  let hasBytes = false;
  request.on('timeout', () => {
    request.destroy(
      new Error(begun ? `no data received for ${STALL_MS} ms` : `no response within ${beginMs} ms`),
    );
  });
  request.end();
  try {
    const [response] = (await once(request, 'response')) as [IncomingMessage];
    begun = true;
    request.setTimeout(STALL_MS);
    if (response.statusCode !== 200) throw await refusalOf(response, address);
    if (response.headers['content-type'] !== BYTES_TYPE) throw new Error(notKvd({ status: 200 }));
    hasBytes = true;
    for await (const bytes of response) yield bytes as Buffer;
  } catch (error) {
    if (signal.aborted || error instanceof KvdError) throw error;
    const why = error instanceof Error ? (whyNoKvd(error) ?? errorMessage(error)) : String(error);
    throw unavailable(`${address}: ${hasBytes ? 'transfer interrupted: ' : ''}${why}`);
  } finally {
    request.destroy();
  }
}

async function refusalOf(response: IncomingMessage, address: string): Promise<Error> {
  const error = readErrorJson(fieldsIn(await bodyOf(response).catch(() => '')));
  if (error !== null) return new KvdError(error.code, `${address}: ${error.message}`, 'not-done');
  // The server is not kvd, or is too old to serve snapshots.
  return new Error(notKvd({ status: response.statusCode ?? 0 }));
}
