/**
 * Sends a GET request to a replica, with limits on time and size. It uses node:http, because fetch() refuses
 * some ports and hides what went wrong.
 */
import http, { type IncomingMessage } from 'node:http';
import https from 'node:https';
import type { ConnectionOptions } from 'node:tls';
import { describeTlsError } from '@kvd/protocol';
import { DialDeadline } from '@kvd/socket';

const RESPONSE_BYTES_MAX = 1024 * 1024;

export interface HttpGetResponse {
  readonly status: number;
  readonly text: string;
}

/** The server does not support TLS, or its certificate is invalid. */
export class NoTlsError extends Error {}

/**
 * `timeoutMs` starts after the DNS lookup of `address` (HOST:PORT). `tls` is null for a request without TLS.
 * @throws Error if no complete response arrives in time; NoTlsError if TLS was the cause
 */
export function httpGet(
  address: string,
  path: string,
  timeoutMs: number,
  tls: ConnectionOptions | null = null,
  signal?: AbortSignal,
): Promise<HttpGetResponse> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const deadline = new DialDeadline(address, timeoutMs, (reason) => request.destroy(new Error(reason)));
    const onResponse = (response: IncomingMessage): void => {
      const chunks: Buffer[] = [];
      let bytes = 0;
      response.on('data', (chunk: Buffer) => {
        bytes += chunk.length;
        chunks.push(chunk);
        if (bytes > RESPONSE_BYTES_MAX)
          response.destroy(new Error(`responded with more than ${RESPONSE_BYTES_MAX} bytes`));
      });
      response.on('error', reject);
      response.on('end', () =>
        resolve({ status: response.statusCode ?? 0, text: Buffer.concat(chunks).toString() }),
      );
    };
    const options = { agent: false, lookup: deadline.lookup, ...tls };
    const request =
      tls === null
        ? http.get(`http://${address}${path}`, options, onResponse)
        : https.get(`https://${address}${path}`, options, onResponse);
    request.on('error', (error) => {
      const noTls = describeTlsError(error);
      reject(noTls === undefined ? error : new NoTlsError(noTls));
    });
    const abort = (): void => void request.destroy(new Error('the request was canceled'));
    signal?.addEventListener('abort', abort);
    request.on('close', () => {
      deadline.clear();
      signal?.removeEventListener('abort', abort);
    });
  });
}
