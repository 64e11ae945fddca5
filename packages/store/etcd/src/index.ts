/**
 * The etcd v3 compatibility API, served on a separate port. Its calls are translated into requests to the replica, like
 * those of kvd's HTTP API.
 */
export { EtcdServer } from './server/etcd-server.js';
export type { Caller } from './ports.js';
