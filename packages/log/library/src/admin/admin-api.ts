/**
 * The HTTP routes that `admin: true` adds to the port of a log: health checks, metrics, and what kvctl calls. They have
 * the paths and the JSON of the daemon's, so that kvctl needs one client for both services.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import {
  errorJsonResponse,
  type HostHealth,
  type HttpResponse,
  jsonResponse,
  livenessResponse,
  metricsResponse,
  readinessResponse,
  sendResponse,
  type TlsPort,
} from '@kvd/host';
import type { MachineReplica } from '@kvd/machine';
import { KvdError, LIST_MEMBERS, messageOf } from '@kvd/protocol';
import type { LogShipping } from '../archive/log-shipping.js';
import { type AccessRules, type Caller, checkAccess } from './access.js';
import { sendBackup } from './backup-route.js';
import { askLeader, readMembersBody } from './members-route.js';
import { logQueryOf, pathOf, timeoutOf } from './request.js';
import { type LogHostStatus, statusJson } from './status-json.js';

/** What the routes need from the host. */
export interface AdminPorts extends AccessRules {
  /** Null until the replica has started. */
  replica(): MachineReplica | null;
  /** Null until the replica has been opened. */
  shipping(): LogShipping | null;
  health(): HostHealth;
  hostStatus(): LogHostStatus;
  metrics(): Promise<string>;
}

interface Route {
  readonly caller: Caller;
  /** Returns null if it has sent the response itself. */
  respond(
    ports: AdminPorts,
    request: IncomingMessage,
    response: ServerResponse,
  ): HttpResponse | Promise<HttpResponse | null>;
}

const LIVENESS: Route = {
  caller: 'anyone',
  respond: (ports, request) => livenessResponse(ports.health(), withholdsReasons(ports, request)),
};

const ROUTES: Readonly<Record<string, Readonly<Record<string, Route>>>> = {
  '/healthz': { GET: LIVENESS },
  '/livez': { GET: LIVENESS },
  '/readyz': {
    GET: {
      caller: 'anyone',
      respond: (ports, request) =>
        readinessResponse(started(ports).status(), ports.health(), withholdsReasons(ports, request)),
    },
  },
  '/metrics': {
    GET: {
      caller: 'client',
      respond: async (ports) => {
        running(ports);
        return metricsResponse(await ports.metrics());
      },
    },
  },
  '/v1/status': {
    GET: {
      caller: 'peer',
      respond: (ports) => jsonResponse(200, statusJson(running(ports), ports.hostStatus())),
    },
  },
  '/v1/members': {
    GET: {
      caller: 'peer',
      respond: (ports, request) => askLeader(running(ports), LIST_MEMBERS, timeoutOf(request)),
    },
    POST: {
      caller: 'peer',
      respond: async (ports, request) => {
        const query = await readMembersBody(request);
        return askLeader(running(ports), query, timeoutOf(request));
      },
    },
  },
  '/v1/log': {
    GET: {
      caller: 'peer',
      respond: (ports, request, response) =>
        shippingOf(ports)
          .serve(response, logQueryOf(request))
          .then(() => null),
    },
    POST: {
      caller: 'peer',
      respond: (ports, request) => shippingOf(ports).acknowledge(logQueryOf(request)),
    },
  },
  '/v1/snapshot': {
    GET: {
      caller: 'peer',
      respond: (ports, request, response) => sendBackup(running(ports), request, response).then(() => null),
    },
  },
};

export function isAdminRequest(request: IncomingMessage): boolean {
  return Object.hasOwn(ROUTES, pathOf(request));
}

/** Serves a request for which isAdminRequest() is true. It never rejects. */
export async function serveAdminRequest(
  ports: AdminPorts,
  tlsPort: TlsPort | null,
  request: IncomingMessage,
  response: ServerResponse,
): Promise<void> {
  // Idle connections would count toward the limit that peers share.
  response.setHeader('Connection', 'close');
  try {
    const route = routeOf(request, response);
    checkAccess(request, route.caller, ports, tlsPort);
    const result = await route.respond(ports, request, response);
    if (result !== null) sendResponse(request, response, result);
  } catch (error) {
    const code = error instanceof KvdError ? error.code : 'KVD_INTERNAL';
    // For a caller, a log that has closed is one replica that is down.
    const callerCode = code === 'KVD_CLOSED' ? 'KVD_UNAVAILABLE' : code;
    sendResponse(request, response, errorJsonResponse(callerCode, messageOf(error), { service: 'kvd/log' }));
  }
}

function routeOf(request: IncomingMessage, response: ServerResponse): Route {
  const methods = ROUTES[pathOf(request)] ?? {};
  const route = methods[request.method === 'HEAD' ? 'GET' : (request.method ?? '')];
  if (route !== undefined) return route;
  const allowed = Object.keys(methods).join(', ');
  response.setHeader('Allow', allowed);
  throw new KvdError('KVD_METHOD_NOT_ALLOWED', `${pathOf(request)} takes only ${allowed}`);
}

/** Health checks need no certificate, and a reason may name members or quote the machine's exception. */
function withholdsReasons({ certificates, protectedMode }: AdminPorts, request: IncomingMessage): boolean {
  return certificates !== null || !protectedMode.trusts(request);
}

function started(ports: AdminPorts): MachineReplica {
  const replica = ports.replica();
  if (replica === null) throw new KvdError('KVD_UNAVAILABLE', 'this replica is starting');
  return replica;
}

function shippingOf(ports: AdminPorts): LogShipping {
  running(ports);
  return ports.shipping() as LogShipping;
}

function running(ports: AdminPorts): MachineReplica {
  if (ports.health().stopping) throw new KvdError('KVD_UNAVAILABLE', 'this replica is stopping');
  return started(ports);
}
