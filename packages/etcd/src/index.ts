/** The etcd v3 API on a port of its own. Its calls become requests to the replica, as those over HTTP do. */
export { EtcdServer } from './server/etcd-server.js';
export type { Caller } from './ports.js';
