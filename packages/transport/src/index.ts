export * from './client-connection.js';
export * from './client-listener.js';
export * from './log-limits.js';
export * from './peer-mesh.js';
export { DEFAULT_PEER_LIMITS, type PeerLimits, type PeerSaid, type PeerTls } from './peer-rules.js';
export type { TwinReport } from './twins.js';
