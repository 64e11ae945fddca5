/** A replica's WebSocket connections: the listener for clients, and the mesh among replicas. */
export * from './client-connection.js';
export * from './client-listener.js';
export * from './log-limits.js';
export * from './peer-mesh.js';
export { DEFAULT_PEER_LIMITS, type PeerLimits } from './peer-host.js';
export type { PeerHandshake, PeerTls } from './peer-handshake.js';
export type { DuplicateIncarnationReport } from './duplicate-incarnations.js';
