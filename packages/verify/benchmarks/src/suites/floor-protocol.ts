/** The wire protocol of the `floor` benchmark (floor.ts), which measures replication without a consensus protocol. */
import { once } from 'node:events';
import { WebSocket } from 'ws';

export const HOST = '127.0.0.1';
export const WEBSOCKET_OPTIONS = { perMessageDeflate: false, skipUTF8Validation: true };

/** A client's message is a sequence of these, in MessagePack. The response is an array of their request ids. */
export type FloorPut = readonly [requestId: number, key: string, value: Uint8Array];

export async function dial(port: number): Promise<WebSocket> {
  const socket = new WebSocket(`ws://${HOST}:${port}`, WEBSOCKET_OPTIONS);
  await once(socket, 'open');
  return socket;
}
