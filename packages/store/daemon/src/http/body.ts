/**
 * Reads the entire body of a request. The size limit is checked before anything is buffered.
 *
 * All large bodies that are still being received share a fixed memory budget. Those that do not fit wait and are not
 * read in the meantime (backpressure). The time limit for a body is in HttpLimits (requestMs).
 *
 * The budget is accounted per auth token, so that one client cannot use all of it.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { KvdError } from '@kvd/store-protocol';
import { tokenOf } from '../auth/identity.js';
import { ConcurrencyGate } from '../flow-control/concurrency-gate.js';
import { MIB } from '../options/units.js';

const BUDGET_BYTES = 256 * MIB;
/** How long a large body may wait for its share of the budget. */
const BUDGET_WAIT_MS = 10_000;
/** A body up to this size does not count against the memory budget. */
const SMALL_BYTES = 16 * 1024;

/** Shared by all ports of the process. */
const LARGE_BODIES = new ConcurrencyGate(
  BUDGET_BYTES,
  BUDGET_WAIT_MS,
  `too many large request bodies are being received (limit: ${BUDGET_BYTES / MIB} MiB); try again`,
);

/**
 * @param expectsContinue the client waits for "100 Continue" before it sends the body
 * @throws KvdError KVD_TOO_LARGE above `bytesMax`, KVD_CLOSED if the client has disconnected, KVD_OVERLOADED if a large
 *   body does not fit in the memory budget
 */
export function readBody(
  request: IncomingMessage,
  response: ServerResponse,
  bytesMax: number,
  expectsContinue: boolean,
  largeBodies: ConcurrencyGate = LARGE_BODIES,
): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    // 0 for a chunked body, whose length is unknown. `contentLength || …` below falls back to a bound for that case.
    const contentLength = Number(request.headers['content-length'] ?? 0);
    let body = Buffer.allocUnsafe(Math.min(contentLength, SMALL_BYTES));
    let receivedBytes = 0;
    let isSettled = false;
    let hasRequestedMemory = false;
    let releaseMemory: (() => void) | null = null;
    const settle = (resolveOrReject: () => void): void => {
      if (isSettled) return;
      isSettled = true;
      releaseMemory?.();
      request.off('data', onData).off('end', onEnd).off('close', onDisconnect).off('error', onDisconnect);
      request.on('error', () => undefined);
      resolveOrReject();
    };
    const fail = (error: unknown): void => settle(() => reject(error));
    const failTooLarge = (): void =>
      fail(new KvdError('KVD_TOO_LARGE', `the body is larger than ${bytesMax} bytes`));
    const onDisconnect = (): void => fail(new KvdError('KVD_CLOSED', 'the client closed the connection'));
    const reserveMemory = async (): Promise<void> => {
      hasRequestedMemory = true;
      request.pause();
      const release = await largeBodies.acquire(tokenOf(request), contentLength || bytesMax);
      if (isSettled) return release();
      releaseMemory = release;
      request.resume();
    };
    const onData = (chunk: Buffer): void => {
      const neededBytes = receivedBytes + chunk.length;
      if (neededBytes > bytesMax) return failTooLarge();
      // Copy into one buffer, because many small chunks would use more memory than their contents.
      if (neededBytes > body.length) {
        const grown = Buffer.allocUnsafe(contentLength || Math.min(bytesMax, 2 * neededBytes));
        body.copy(grown, 0, 0, receivedBytes);
        body = grown;
      }
      chunk.copy(body, receivedBytes);
      receivedBytes = neededBytes;
      // Reserve memory once the body turns out to be large, unless all of it has already arrived.
      if (!hasRequestedMemory && neededBytes > SMALL_BYTES && neededBytes !== contentLength)
        reserveMemory().catch(fail);
    };
    const onEnd = (): void =>
      settle(() =>
        resolve(receivedBytes === body.length ? body : Buffer.from(body.subarray(0, receivedBytes))),
      );
    if (contentLength > bytesMax) return failTooLarge();
    // The client may have disconnected while the request was queued.
    if (request.destroyed) return onDisconnect();
    if (expectsContinue) response.writeContinue();
    request.on('data', onData).on('end', onEnd).on('close', onDisconnect).on('error', onDisconnect);
  });
}
