/** Wires up what all listeners share: the origin check, connection limits, authorization and the audit log of reads. */
import type { Replica } from '@kvd/replica';
import { LogLimiter } from '@kvd/transport';
import { WHO_AM_I } from '../auth/auth-requests.js';
import { Authorizer } from '../auth/authorizer.js';
import { ReadLog } from '../auth/read-audit-log.js';
import { Connections } from '../flow-control/connection-limiter.js';
import { connectionsFor, openFilesMax } from '../flow-control/open-files.js';
import { DEFAULT_HTTP_LIMITS } from '../http/http-limits.js';
import { originRules, type OriginRules } from '../http/origin-check.js';
import type { RequestMeter } from '../metrics/request-meter.js';
import { Requesters } from '../requests/requester-cache.js';
import type { DaemonContext } from './context.js';

/** Evictions of unauthenticated connections are logged at most once in this interval. */
const EVICTION_LOG_INTERVAL_MS = 10_000;

export interface AccessControl {
  /** Null without --log-reads. */
  readonly auditLog: ReadLog | null;
  readonly originRules: OriginRules;
  /** Sends requests to the replica with the permissions of a token. */
  readonly requesters: Requesters;
  readonly connections: Connections;
  readonly authorizer: Authorizer;
}

export function createAccessControl(
  context: DaemonContext,
  replica: Replica,
  requestMeter: RequestMeter,
): AccessControl {
  const { options, directory, certificates, trace } = context;
  const { state } = directory.opened;
  const auditLog = options.logReads ? new ReadLog(trace, (token) => state.rights.nameOf(token)) : null;
  const members = (): readonly string[] => replica.status().members.map(({ address }) => address);
  const rules = originRules(options, directory.address, members, certificates === null ? 'http' : 'https');
  const requesters = new Requesters(requestMeter, auditLog);
  const connections = createConnectionLimiter(context);
  const authorizer = createAuthorizer(context, replica, requesters);
  return { auditLog, originRules: rules, requesters, connections, authorizer };
}

function createConnectionLimiter({ options, log }: DaemonContext): Connections {
  const logLimiter = new LogLimiter(EVICTION_LOG_INTERVAL_MS);
  const max = connectionsFor(openFilesMax(), options.etcd === null ? 1 : 2);
  if (max < DEFAULT_HTTP_LIMITS.connections) log('warn', 'few-open-files', { connections: max });
  return new Connections(max, () => {
    const suppressed = logLimiter.pass('');
    if (suppressed !== null) log('warn', 'strangers-cut', { connections: max, suppressed });
  });
}

function createAuthorizer(
  { directory, state, certificates }: DaemonContext,
  replica: Replica,
  requesters: Requesters,
): Authorizer {
  return new Authorizer({
    isWitness: state === null,
    hasTls: certificates !== null,
    isNew: directory.opened.state.appliedThrough === 0,
    hasLeader: () => replica.status().leader !== 0,
    isStuck: () => replica.status().applyFailure !== undefined,
    refusalOf: (needs, token) => replica.refusalOf(needs, token),
    ask: (token, timeoutMs) => requesters.of(token).request({ ...WHO_AM_I, timeoutMs }),
  });
}
