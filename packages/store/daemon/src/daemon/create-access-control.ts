/**
 * Wires up what all listeners share: the origin check (against CSRF and DNS rebinding), connection limits,
 * authorization and the audit log of reads.
 */
import { ConnectionLimiter } from '@kvd/host';
import type { Replica } from '@kvd/store-service';
import { TransferBudget } from '@kvd/socket';
import { LogLimiter } from '@kvd/transport';
import { WHO_AM_I } from '../auth/auth-requests.js';
import { Authorizer } from '../auth/authorizer.js';
import { ReadAuditLog } from '../auth/read-audit-log.js';
import { connectionLimitFor, openFilesMax } from '../flow-control/open-files.js';
import { DEFAULT_HTTP_LIMITS, TRANSFER_BYTES_MAX } from '../http/http-limits.js';
import { createOriginRules, type OriginRules } from '../http/origin-check.js';
import type { RequestMeter } from '../metrics/request-meter.js';
import { RequesterCache } from '../requests/requester-cache.js';
import type { DaemonContext } from './context.js';

/** Evictions of unauthenticated connections are logged at most once in this interval. */
const EVICTION_LOG_INTERVAL_MS = 10_000;

export interface AccessControl {
  /** Null without --log-reads. */
  readonly auditLog: ReadAuditLog | null;
  readonly originRules: OriginRules;
  /** Sends requests to the replica with the permissions of a token. */
  readonly requesters: RequesterCache;
  readonly connections: ConnectionLimiter;
  readonly transfers: TransferBudget;
  readonly authorizer: Authorizer;
}

export function createAccessControl(
  context: DaemonContext,
  replica: Replica,
  requestMeter: RequestMeter,
): AccessControl {
  const { options, directory, certificates, trace } = context;
  const auditLog = options.logReads
    ? new ReadAuditLog(trace, (token) => replica.requests.nameOf(token))
    : null;
  const members = (): readonly string[] => replica.status().members.map(({ address }) => address);
  const originRules = createOriginRules(
    options,
    directory.address,
    members,
    certificates === null ? 'http' : 'https',
  );
  const requesters = new RequesterCache(requestMeter, auditLog);
  const connections = createConnectionLimiter(context);
  const authorizer = createAuthorizer(context, replica, requesters);
  const transfers = new TransferBudget(TRANSFER_BYTES_MAX);
  return { auditLog, originRules, requesters, connections, transfers, authorizer };
}

function createConnectionLimiter({ options, log }: DaemonContext): ConnectionLimiter {
  const logLimiter = new LogLimiter(EVICTION_LOG_INTERVAL_MS);
  // The open files are shared between one port, or two with the etcd API.
  const max = connectionLimitFor(openFilesMax(), options.etcd === null ? 1 : 2);
  if (max < DEFAULT_HTTP_LIMITS.connections) log('warn', 'few-open-files', { connections: max });
  return new ConnectionLimiter(max, () => {
    // Null if the line must not be logged yet; otherwise the number of lines suppressed since the last one.
    const suppressed = logLimiter.admit('');
    // `strangers-cut`: unauthenticated connections were closed to make room.
    if (suppressed !== null) log('warn', 'strangers-cut', { connections: max, suppressed });
  });
}

function createAuthorizer(
  { directory, state, certificates, protectedMode }: DaemonContext,
  replica: Replica,
  requesters: RequesterCache,
): Authorizer {
  return new Authorizer({
    // A witness votes but keeps no state.
    isWitness: state === null,
    hasTls: certificates !== null,
    protectedMode,
    isAuthEnabled: () => replica.requests.isAuthEnabled,
    startedEmpty: directory.opened.state.appliedThrough === 0,
    hasLeader: () => replica.status().leader !== 0,
    isStuck: () => replica.status().applyFailure !== undefined,
    refusalOf: (requiredPermissions, token) => replica.refusalOf(requiredPermissions, token),
    queryLeader: (token, timeoutMs) => requesters.forToken(token).request({ ...WHO_AM_I, timeoutMs }),
  });
}
