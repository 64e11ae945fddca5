/** Wires the listener for WebSocket clients (/client, the native protocol) to the replica. */
import type { Replica } from '@kvd/store-service';
import { startupPeersOf } from '@kvd/host';
import { ClientListener } from '../clients/client-listener.js';
import { tokenOf } from '../auth/identity.js';
import type { UpgradeHandler } from '../http/http-server.js';
import { SocketBytes } from '../metrics/socket-bytes.js';
import { welcomeOf } from '../network/welcome.js';
import type { AccessControl } from './create-access-control.js';
import type { DaemonContext } from './context.js';
import type { Monitors } from './create-monitors.js';

export interface WebSocketClients {
  readonly listener: ClientListener;
  /** Their traffic, for the metrics. */
  readonly bytes: SocketBytes;
  /** Takes over the connection of a new client. */
  readonly accept: UpgradeHandler;
}

interface WebSocketDependencies {
  readonly replica: Replica;
  readonly monitors: Monitors;
  readonly access: AccessControl;
}

export function createWebSocketClients(
  { directory, trace }: DaemonContext,
  { replica, monitors: { requestMeter }, access: { auditLog, transfers } }: WebSocketDependencies,
): WebSocketClients {
  const listener = new ClientListener({
    // A `sink` is one client connection: it carries the client's token, and receives its responses.
    handler: {
      onRequest: (sink, requestId, request) => {
        auditLog?.onRequest(sink.token, sink.remoteAddress, request);
        // The meter measures the request and passes it on to the replica.
        requestMeter.request(sink, requestId, request);
      },
      onWatch: (sink, watchId, request) => {
        auditLog?.onWatch(sink.token, sink.remoteAddress, request);
        replica.watch(sink, watchId, request);
      },
      onUnwatch: (sink, watchId) => replica.unwatch(sink, watchId),
      onClosed: (sink) => {
        requestMeter.dropRequests(sink);
        replica.dropWatches(sink);
      },
    },
    // The message that tells a client the members and the leader.
    welcome: () => welcomeOf(replica.status(), startupPeersOf(directory)),
    tokenOf,
    transfers,
    trace,
  });
  const bytes = new SocketBytes();
  const accept: UpgradeHandler = (request, socket, head) => {
    bytes.add(request.socket);
    listener.handleUpgrade(request, socket, head);
  };
  return { listener, bytes, accept };
}
