/** Serves a streaming call over a WebSocket: each request and each response is a JSON text message. */
import type { WebSocket } from 'ws';
import { fromJson } from '../codec/message-json.js';
import type { Caller } from '../ports.js';
import type { StreamMethod } from '../services/method.js';
import type { StatusError } from '../services/status.js';
import { asStatus } from '../services/status.js';
import { messagesIn, streamResponse, streamError } from './json-messages.js';

/** Backpressure: while more than this is unread, the server stops reading from the client. */
const UNREAD_BYTES_MAX = 1024 * 1024;

export function serveWebSocketStream(socket: WebSocket, method: StreamMethod, caller: Caller): void {
  const end = (error: StatusError | null): void => {
    if (error !== null) socket.send(streamError(error));
    socket.close();
  };
  const onSent = (): void => {
    if (socket.isPaused && socket.bufferedAmount <= UNREAD_BYTES_MAX / 2) socket.resume();
  };
  const listener = method.open(caller, {
    bufferedBytes: () => socket.bufferedAmount,
    send: (response) => socket.send(streamResponse(method, response), onSent),
    end,
  });
  socket.on('message', (data: Buffer) => {
    try {
      for (const message of messagesIn(data.toString()))
        listener.onMessage(fromJson(method.request, message));
    } catch (error) {
      end(asStatus(error, caller.userId));
    }
    if (socket.bufferedAmount > UNREAD_BYTES_MAX) socket.pause();
  });
  // The socket then closes by itself.
  socket.on('error', () => undefined);
  socket.once('close', () => listener.onClosed?.());
}
