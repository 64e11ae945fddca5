export * from './client-connection.js';
export * from './client-listener.js';
export * from './log-limits.js';
export * from './peer-mesh.js';
export { DEFAULT_PEER_LIMITS, type PeerLimits, type PeerHandshake, type PeerTls } from './peer-rules.js';
export type { DuplicateIncarnationReport } from './duplicate-incarnations.js';
