/** The WebSocket connections among replicas. */
export * from './log-limiter.js';
export * from './peer-mesh.js';
export { DEFAULT_PEER_LIMITS, type PeerLimits } from './peer-host.js';
export type { PeerHandshake, PeerTls } from './peer-handshake.js';
export type { DuplicateIncarnationReport } from './duplicate-incarnations.js';
