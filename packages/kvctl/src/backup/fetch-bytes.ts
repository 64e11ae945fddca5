/** Asks a replica for a backup (GET /v1/snapshot) or its log (GET /v1/log), and yields the bytes as they arrive. */
import { KvdError, type TlsDialler } from '@kvd/client';
import { errorMessage, readErrorJson, whyNoKvd } from '@kvd/protocol';
import { once } from 'node:events';
import type { IncomingMessage } from 'node:http';
import { unavailable } from '../errors.js';
import { bodyOf, fieldsIn, notKvd, openRequest } from '../http.js';

export interface FetchOptions {
  /** Time for the replica to catch up with the cluster. */
  readonly timeoutMs: number;
  /** Ends the transfer. */
  readonly signal: AbortSignal;
  /** Asks by TLS. Null: plainly. */
  readonly tls: TlsDialler | null;
}

/**
 * The answer may take this many times `timeoutMs`: the replica asks the leader, catches up, and waits for its
 * disk.
 */
const BEGIN_FACTOR = 3;
const BEGIN_GRACE_MS = 1_000;
/** The transfer fails when the replica sends nothing for this long. */
const STALL_MS = 30_000;
const BYTES_TYPE = 'application/octet-stream';

/**
 * Yields the whole answer, or throws, perhaps in its middle.
 * @throws KvdError when the replica refuses; CliError unavailable when it does not answer to the end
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
      new Error(begun ? `it sent nothing for ${STALL_MS} ms` : `it did not answer within ${beginMs} ms`),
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
    throw unavailable(`${address}: ${hasBytes ? 'it broke off: ' : ''}${why}`);
  } finally {
    request.destroy();
  }
}

async function refusalOf(response: IncomingMessage, address: string): Promise<Error> {
  const error = readErrorJson(fieldsIn(await bodyOf(response).catch(() => '')));
  if (error !== null) return new KvdError(error.code, `${address}: ${error.message}`, 'not-done');
  // This is no kvd, or one too old to have snapshots.
  return new Error(notKvd({ status: response.statusCode ?? 0 }));
}
