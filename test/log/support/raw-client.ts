import { once } from 'node:events';
import type { Log } from '@kvd/log-library';
import { dialWebSocket } from '@kvd/socket';
import { encodeClientHello, PROTOCOL_VERSION } from '@kvd/store-protocol';
import {
  type ClientRequest,
  type ClientResponse,
  decodeClientResponses,
  encodeClientRequest,
} from '../../../packages/common/protocol/src/machine.js';

/** A client that speaks the protocol by itself. */
export async function rawClient(log: Pick<Log, 'address'>) {
  const ws = dialWebSocket(log.address ?? '', '/log/client', {}, null);
  const waiting = new Map<number, (response: ClientResponse) => void>();
  ws.on('message', (frame: Buffer) =>
    decodeClientResponses(frame, {
      onWelcome: () => undefined,
      onResponse: (id, response) => waiting.get(id)?.(response),
    }),
  );
  await once(ws, 'open');
  ws.send(
    encodeClientHello({
      type: 'client-hello',
      protocolVersion: PROTOCOL_VERSION,
      clusterId: '',
      name: 'raw',
    }),
  );
  const request = (content: ClientRequest) =>
    new Promise<ClientResponse>((resolve) => {
      waiting.set(waiting.size + 1, resolve);
      ws.send(encodeClientRequest(waiting.size, content));
    });
  return { ws, request };
}
