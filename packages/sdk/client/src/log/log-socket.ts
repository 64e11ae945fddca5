/** A connection to one replica of a log: sends requests, and receives their responses. */
import { type Capability, KvdError, supports } from '@kvd/protocol';
import {
  type ClientRequest,
  type ClientResponse,
  decodeClientResponses,
  encodeClientRequest,
  LOG_CLIENT_PATH,
  type ResponseHandler,
  SUPPORTED_VERSION_HEADER,
} from '@kvd/protocol/machine';
import {
  type Refusal,
  ReplicaSocket,
  type SocketEvents,
  type SocketOptions,
} from '../connection/replica-socket.js';

export interface LogSocketEvents extends SocketEvents, ResponseHandler {}

export class LogSocket extends ReplicaSocket<LogSocketEvents> implements ResponseHandler {
  constructor(address: string, options: SocketOptions, events: LogSocketEvents) {
    super(address, LOG_CLIENT_PATH, options, events);
  }

  supports(capability: Capability): boolean {
    return supports(Number(this.upgradeHeaders[SUPPORTED_VERSION_HEADER] ?? 0), capability);
  }

  send(requestId: number, request: ClientRequest): void {
    this.push(encodeClientRequest(requestId, request));
  }

  onResponse(requestId: number, response: ClientResponse): void {
    if (this.closed) return;
    // Request id 0 marks an error that concerns the whole connection.
    if (requestId !== 0) this.events.onResponse(requestId, response);
    else if (response.type === 'error')
      this.fail(new KvdError(response.code, `${this.address}: ${response.message}`));
  }

  protected decode(bytes: Uint8Array): void {
    decodeClientResponses(bytes, this);
  }

  protected override errorOfRefusal(refusal: Refusal): KvdError {
    const { code, isFromLog } = refusal;
    if (!isFromLog && code === 'KVD_NOT_FOUND')
      return new KvdError(
        'KVD_WRONG_CLUSTER',
        `${this.address}: this is the key-value store, not a kvd/log cluster: use connect()`,
      );
    return super.errorOfRefusal(refusal);
  }
}
