/** Declares the routes that report on one replica. */
import { jsonResponse, livenessResponse, metricsResponse, readinessResponse } from '@kvd/host';
import { ADMIN, ANY_TOKEN, NO_PERMISSIONS, NO_TOKEN, reasonOf } from '@kvd/store-protocol';
import { mayJoin } from '../../auth/identity.js';
import type { HttpCall } from '../call.js';
import { json } from '../openapi/content.js';
import { OK } from '../openapi/schemas/common.js';
import { REPLICA_STATUS } from '../openapi/schemas/status.js';
import type { Routes, RouteTargets } from '../route.js';
import {
  anonymousMetrics,
  anonymousStatus,
  statusJson,
  withoutAdminDetails,
} from '../routes/admin-routes.js';

/** Probes need no credentials, and the reason of a failure may name members. */
function withholdsReasons({ request }: HttpCall, { replica, protectedMode }: RouteTargets): boolean {
  return replica.status().needsToken === true || !protectedMode.trusts(request);
}

export const REPLICA_ROUTES: Routes = {
  'GET /livez': {
    operationId: 'checkLiveness',
    tag: 'replica',
    summary: 'Liveness check',
    responses: OK,
    errors: { 503: 'The disk has failed, and the process should be restarted.' },
    requiredPermissions: NO_PERMISSIONS,
    isHealthCheck: true,
    ignoresQuery: true,
    handler: (call, targets) => livenessResponse(targets.daemonInfo(), withholdsReasons(call, targets)),
  },
  'GET /readyz': {
    operationId: 'checkReadiness',
    tag: 'replica',
    summary: 'Readiness check',
    responses: OK,
    errors: {
      503: 'There is no leader or no majority. Or the replica is starting, is stopping, is receiving a snapshot, has not caught up since it started, is more than 1,024 slots or about five seconds behind, or has not regained its vote after losing its disk.',
    },
    requiredPermissions: NO_PERMISSIONS,
    isHealthCheck: true,
    ignoresQuery: true,
    handler: (call, targets) =>
      readinessResponse(targets.replica.status(), targets.daemonInfo(), withholdsReasons(call, targets)),
  },
  'GET /v1/status': {
    operationId: 'getStatus',
    tag: 'replica',
    summary: 'Get the status of the replica',
    responses: { 200: json('The status.', REPLICA_STATUS) },
    requiredPermissions: ANY_TOKEN,
    // mayJoin(): the client could join as a replica, so it may see the members' addresses.
    reducedResponse: (request, token, { replica, certificates }, refusal) =>
      token === NO_TOKEN && reasonOf(refusal) !== 'protected-mode'
        ? anonymousStatus(replica.status(), mayJoin(request, certificates))
        : null,
    ignoresQuery: true,
    handler: ({ token }, { replica, daemonInfo }) => {
      const status = replica.status();
      const isAdmin = replica.refusalOf(ADMIN, token) === null;
      return jsonResponse(200, statusJson(isAdmin ? status : withoutAdminDetails(status), daemonInfo()));
    },
  },
  'GET /metrics': {
    operationId: 'getMetrics',
    tag: 'replica',
    summary: 'Get Prometheus metrics',
    description:
      'If authentication is enabled or protected mode applies, a client without a token gets only `kvd_ready`.',
    responses: {
      200: { description: 'The metrics.', content: { 'text/plain': { schema: { type: 'string' } } } },
    },
    requiredPermissions: ANY_TOKEN,
    // Prometheus gets it even with a bad token, because it would otherwise report the replica as down.
    reducedResponse: ({ headers }, token, { replica }) =>
      token === NO_TOKEN || 'x-prometheus-scrape-timeout-seconds' in headers
        ? anonymousMetrics(replica.status())
        : null,
    isUnlimited: true,
    ignoresQuery: true,
    handler: async ({ token }, { metrics }) => metricsResponse(await metrics.text('own', token)),
  },
};
