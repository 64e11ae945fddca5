/** Counts the bodies of HTTP requests and responses toward the replica's TransferBudget, by their real size. */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { KvdError } from '@kvd/protocol';
import { FREE_BYTES, type Transfer, type TransferBudget } from '@kvd/socket';

/** A request with its response, and whose share of the budget they use. */
export interface HttpExchange {
  readonly request: IncomingMessage;
  readonly response: ServerResponse;
  readonly transfers: TransferBudget;
  readonly owner: string;
}

const NO_BYTES: Buffer = Buffer.alloc(0);

export const noRoomError = (): KvdError =>
  new KvdError(
    'KVD_OVERLOADED',
    'too many bytes are in transit between this replica and its clients; try again',
  );

/**
 * Reads the entire body. While the budget has no room for it, nothing more is read (backpressure). A client that has sent
 * `Expect: 100-continue` is told to go on if `expectsContinue` is set.
 * @throws KvdError KVD_TOO_LARGE above `bytesMax`, KVD_CLOSED if the client has disconnected, KVD_OVERLOADED
 */
export function readBody(
  { request, response, transfers, owner }: HttpExchange,
  bytesMax: number,
  expectsContinue = false,
): Promise<Buffer> {
  return new Promise((resolve, reject) => {
    // 0 for a chunked body, whose length is unknown.
    const contentLength = Number(request.headers['content-length'] ?? 0);
    let body = NO_BYTES;
    let length = 0;
    let isSettled = false;
    const fail = (error: KvdError): void => {
      isSettled = true;
      body = NO_BYTES;
      transfer.close();
      reject(error);
    };
    const transfer = transfers.input.open(owner, () => fail(noRoomError()));
    const failTooLarge = (): void =>
      fail(new KvdError('KVD_TOO_LARGE', `the body is larger than ${bytesMax} bytes`));
    const onDisconnect = (): void => {
      if (!isSettled) fail(new KvdError('KVD_CLOSED', 'the client closed the connection'));
    };
    /** A large body of known length gets all its room at once, so that bodies which wait cannot block each other. */
    const capacityFor = (bytes: number): number =>
      contentLength === 0
        ? Math.min(bytesMax, 2 * bytes)
        : Math.min(contentLength, bytes <= FREE_BYTES ? FREE_BYTES : contentLength);
    const onData = (chunk: Buffer): void => {
      if (isSettled) return;
      const needed = length + chunk.length;
      if (needed > bytesMax) return failTooLarge();
      const missing = needed > transfer.bytes ? capacityFor(needed) - transfer.bytes : 0;
      if (missing > 0 && !transfer.tryAdd(missing)) {
        request.pause().unshift(chunk);
        void transfer
          .waitToAdd(missing)
          .then((hasRoom) => (hasRoom ? request.resume() : fail(noRoomError())));
        return;
      }
      // One buffer, because many small chunks would use more memory than their contents.
      if (needed > body.length) {
        const grown = Buffer.allocUnsafe(transfer.bytes);
        if (length > 0) body.copy(grown, 0, 0, length);
        body = grown;
      }
      body.set(chunk, length);
      length = needed;
      transfer.noteProgress();
    };
    const onEnd = (): void => {
      if (isSettled) return;
      isSettled = true;
      // The handler keeps the body until it has responded.
      if (length > FREE_BYTES && !response.destroyed) response.once('close', () => transfer.close());
      else transfer.close();
      resolve(length === body.length ? body : Buffer.from(body.subarray(0, length)));
      body = NO_BYTES;
    };
    if (contentLength > bytesMax) return failTooLarge();
    // The client may have disconnected while the request was queued.
    if (request.destroyed) return onDisconnect();
    if (expectsContinue) response.writeContinue();
    request.on('data', onData).on('end', onEnd).on('close', onDisconnect);
  });
}

/** Counts a response of this size until it has been sent. Returns false, and counts nothing, if there is no room. */
export function reserveResponse(exchange: HttpExchange, bytes: number): boolean {
  return bytes <= FREE_BYTES || openOutput(exchange).tryAdd(bytes);
}

/** What a response holds until it ends. Its eviction closes the connection. */
export function openOutput({ response, transfers, owner }: HttpExchange): Transfer {
  const transfer = transfers.output.open(owner, () => response.destroy());
  if (response.destroyed) transfer.close();
  else response.once('close', () => transfer.close());
  return transfer;
}
