/** The responses to supervisors and to monitoring: the liveness check, the readiness check, and the metrics. */
import type { LogStatus } from '@kvd/log-core';
import { errorJsonResponse, type HttpResponse, OK } from './respond.js';

/** What the host knows about the replica, beyond its status. */
export interface HostHealth {
  /** Why the process should be restarted, or empty. */
  readonly failure: string;
  readonly stopping: boolean;
}

/**
 * The liveness check: the process responds and its disk has not failed permanently.
 * @param withholdsReason true if callers must authenticate to learn about the cluster, which supervisors do not
 */
export function livenessResponse({ failure }: HostHealth, withholdsReason: boolean): HttpResponse {
  if (failure === '') return OK;
  return errorJsonResponse('KVD_STORAGE', withholdsReason ? 'not alive' : failure, {});
}

/** The readiness check: linearizable requests can be served, here or by the leader, and the replica is caught up. */
export function readinessResponse(
  status: Pick<LogStatus, 'ready' | 'catchingUp' | 'leader' | 'reason' | 'whyNotReady'>,
  { stopping }: HostHealth,
  withholdsReason: boolean,
): HttpResponse {
  if (stopping) return notReady('this replica is stopping');
  // `catchingUp` is a message, present only while the replica lags behind.
  const { catchingUp } = status;
  if (status.ready && catchingUp === undefined) return OK;
  if (withholdsReason) return notReady('not ready');
  if (status.ready) return notReady(catchingUp ?? '');
  const cause =
    status.leader === 0
      ? 'no leader is known'
      : (status.whyNotReady ?? `the leader, replica ${status.leader}, is not responding`);
  return notReady(status.reason === '' ? cause : status.reason);
}

function notReady(reason: string): HttpResponse {
  return errorJsonResponse('KVD_UNAVAILABLE', reason, {});
}

export function metricsResponse(body: string): HttpResponse {
  return { status: 200, headers: { 'Content-Type': 'text/plain; version=0.0.4; charset=utf-8' }, body };
}
