/**
 * Decides who may call the routes of `admin: true`. The log has no users and no tokens, so a caller of a command proves
 * what a peer does. That gives nobody a new right, because a peer can already read the log and change the members.
 */
import type { IncomingMessage } from 'node:http';
import { TLSSocket } from 'node:tls';
import {
  type Certificates,
  hostRefusalOf,
  isFromBrowser,
  type ProtectedMode,
  requestSourceOf,
  type TlsPort,
} from '@kvd/host';
import { KvdError } from '@kvd/protocol';
import { pathOf } from './request.js';

/**
 * - `anyone`: supervisors, which have no certificate.
 * - `client`: with TLS, a client's certificate, or none with `tlsClients: 'optional'`.
 * - `peer`: with TLS, a certificate that would be accepted from a replica.
 */
export type Caller = 'anyone' | 'client' | 'peer';

export interface AccessRules {
  readonly ownHostNames: ReadonlySet<string>;
  readonly certificates: Certificates | null;
  readonly protectedMode: ProtectedMode;
}

/** @throws KvdError KVD_FORBIDDEN, KVD_UNAUTHENTICATED */
export function checkAccess(
  request: IncomingMessage,
  caller: Caller,
  rules: AccessRules,
  tlsPort: TlsPort | null,
): void {
  refuseWebPage(request, caller, rules);
  const { socket } = request;
  if (caller === 'anyone') return;
  const plaintextRefusal = rules.protectedMode.plaintextRefusalOf(request);
  if (plaintextRefusal !== null) throw new KvdError('KVD_UNAUTHENTICATED', plaintextRefusal);
  // The port has already refused a connection without TLS, unless peers may make one too.
  if (!(socket instanceof TLSSocket)) return;
  const refusal = tlsPort?.certificateRefusalOf(socket);
  if (refusal) throw refusal;
  const needsClient = caller === 'client' && rules.certificates?.settings.clients === 'required';
  const unlisted =
    needsClient && !rules.protectedMode.trusts(request) && rules.protectedMode.unlistedRefusalOf(socket);
  if (unlisted) throw new KvdError('KVD_UNAUTHENTICATED', unlisted);
  const problem = caller === 'peer' ? rules.certificates?.whyNotReplica(socket, null) : null;
  if (problem)
    throw new KvdError(
      'KVD_UNAUTHENTICATED',
      `administering a kvd/log cluster needs the certificate of a replica, but ${problem}`,
    );
}

export const howToAllowHost = (name: string): string => `to use it, open the log with allowHost: '${name}'`;

function refuseWebPage(request: IncomingMessage, caller: Caller, { ownHostNames }: AccessRules): void {
  const source = requestSourceOf(request);
  // The port serves no page. `none` means that the user has typed the address, which is enough for monitoring.
  const isTypedByUser = source.site === 'none' && source.origin === undefined;
  if (isFromBrowser(source) && (caller === 'peer' || !isTypedByUser))
    throw new KvdError('KVD_FORBIDDEN', 'web pages may not use a replica of kvd/log');
  if (caller !== 'peer') return;
  const refusal = hostRefusalOf(source, pathOf(request), ownHostNames, howToAllowHost);
  if (refusal !== null) throw new KvdError('KVD_FORBIDDEN', refusal);
}
