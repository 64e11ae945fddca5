/** WebSocket building blocks that clients and replicas share. */
export { type WebSocket, WebSocketServer } from 'ws';
export { AcceptedConnection, type CloseCause } from './accepted-connection.js';
export { type TlsDialler, tlsDialer, type TlsOptions } from './client-tls.js';
export * from './liveness.js';
export * from './loopback.js';
export { DialDeadline } from './dialing.js';
export { FrameCoalescer } from './frame-coalescer.js';
export { peerCertificateOf } from './peer-certificate.js';
export { exactSteadyMs, steadyMs } from './steady-clock.js';
export * from './timers.js';
export * from './transfer-budget.js';
export * from './ws-conventions.js';
