/** Streams a backup (GET /v1/snapshot) or the log (GET /v1/log) from a replica. */
import { KvdError, type TlsDialler } from '@kvd/client';
import { errorMessage, readErrorJson, describeWrongEndpoint } from '@kvd/store-protocol';
import { once } from 'node:events';
import type { IncomingMessage } from 'node:http';
import { unavailable } from '../errors.js';
import { bodyOf, fieldsIn, notKvdMessage, openRequest } from '../http.js';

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
const RESPONSE_TIMEOUT_FACTOR = 3;
const RESPONSE_GRACE_MS = 1_000;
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
  const responseTimeoutMs = RESPONSE_TIMEOUT_FACTOR * timeoutMs + RESPONSE_GRACE_MS;
  const request = openRequest(address, target, tls, {
    // While a log's machine writes its snapshot, interim responses keep the connection from timing out.
    headers: { 'Kvd-Timeout-Ms': timeoutMs, Prefer: 'processing' },
    signal,
    timeout: responseTimeoutMs,
  });
  let hasResponse = false;
  let hasBytes = false;
  request.on('timeout', () => {
    request.destroy(
      new Error(
        hasResponse ? `no data received for ${STALL_MS} ms` : `no response within ${responseTimeoutMs} ms`,
      ),
    );
  });
  request.end();
  try {
    const [response] = (await once(request, 'response')) as [IncomingMessage];
    hasResponse = true;
    request.setTimeout(STALL_MS);
    if (response.statusCode !== 200) throw await errorOfResponse(response, address);
    if (response.headers['content-type'] !== BYTES_TYPE) throw new Error(notKvdMessage({ status: 200 }));
    hasBytes = true;
    for await (const bytes of response) yield bytes as Buffer;
  } catch (error) {
    if (signal.aborted || error instanceof KvdError) throw error;
    const reason =
      error instanceof Error ? (describeWrongEndpoint(error) ?? errorMessage(error)) : String(error);
    throw unavailable(`${address}: ${hasBytes ? 'transfer interrupted: ' : ''}${reason}`);
  } finally {
    request.destroy();
  }
}

async function errorOfResponse(response: IncomingMessage, address: string): Promise<Error> {
  const error = readErrorJson(fieldsIn(await bodyOf(response).catch(() => '')));
  if (error !== null) return new KvdError(error.code, `${address}: ${error.message}`, 'not-done');
  // The server is not kvd, or is too old to serve snapshots.
  return new Error(notKvdMessage({ status: response.statusCode ?? 0 }));
}
