/**
 * The health check and version endpoints (/version, /health, /livez, /readyz). Supervisors and clients request them by
 * GET to learn whether the replica is healthy and which etcd version it emulates.
 */
import type { EtcdPorts } from '../ports.js';
import { ETCD_VERSION } from '../services/id-mapping.js';

export interface HealthEndpointResponse {
  readonly httpStatus: number;
  readonly type: string;
  readonly body: string;
}

/** Returns null if the path is not one of these endpoints. */
export function healthEndpointResponse(path: string, { replica }: EtcdPorts): HealthEndpointResponse | null {
  switch (path) {
    case '/version':
      return json(200, { etcdserver: ETCD_VERSION, etcdcluster: ETCD_VERSION });
    case '/health':
      return replica.status().ready
        ? json(200, { health: 'true', reason: '' })
        : json(503, { health: 'false', reason: 'RAFT NO LEADER' });
    case '/livez':
      return text(200, 'ok\n');
    case '/readyz':
      return replica.status().ready ? text(200, 'ok\n') : text(503, 'no leader\n');
    default:
      return null;
  }
}

function json(httpStatus: number, value: object): HealthEndpointResponse {
  return { httpStatus, type: 'application/json', body: `${JSON.stringify(value)}\n` };
}

function text(httpStatus: number, body: string): HealthEndpointResponse {
  return { httpStatus, type: 'text/plain', body };
}
