/**
 * Decides which certificates identify a client, and by which name.
 *
 * Rule: a CA from `kvctl cert create` belongs to the cluster, so all its client certificates do. Under any other CA, a
 *   certificate must have a name in --tls-client-names, which is then the client's name.
 * Why: a company's CA also certifies employees and other applications.
 */
import type { X509Certificate } from 'node:crypto';
import type { Socket } from 'node:net';
import { certifiedNameOf, dnsNamesOf, isForServers, parseAltNames } from '@kvd/protocol';
import { isFromClusterAuthority } from './peer-names.js';

export interface CertifiedClient {
  /** Null if a certificate from the cluster's own CA has none. */
  readonly name: string | null;
}

const ENTRY = /^(\*\.)?[^*]+$/;
const FIRST_LABEL = /^[\w-]+(?=\.)/;

const clients = new WeakMap<Socket, CertifiedClient>();

/**
 * Parses `shop,*.apps.example`. An empty text is an empty list.
 * @throws Error naming the entry that is malformed
 */
export function parseClientNames(text: string): string[] {
  if (text.trim() === '') return [];
  return text.split(',').map((entry) => {
    if (ENTRY.test(entry.trim())) return entry.trim();
    throw new Error(`"${entry}" is neither a name nor *.DOMAIN`);
  });
}

/** The client that the valid certificate of an accepted connection identifies, or null. */
export function certifiedClientOf(socket: Socket): CertifiedClient | null {
  return clients.get(socket) ?? null;
}

/** Records the answer of certifiedClientOf(). The certificate must have been validated. */
export function identifyClient(
  socket: Socket,
  certificate: X509Certificate,
  entries: readonly string[],
  authorities: readonly X509Certificate[],
): void {
  const name = listedNameOf(certificate, entries);
  if (!isForServers(certificate) && isFromClusterAuthority(certificate, authorities))
    clients.set(socket, { name: certifiedNameOf(certificate) });
  else if (name !== undefined) clients.set(socket, { name });
}

/** The names under which a certificate can be listed: its common name first, and then its alternative names. */
export function namesIn(certificate: X509Certificate): string[] {
  const names = [certifiedNameOf(certificate) ?? [], parseAltNames(certificate.subjectAltName)];
  return [...new Set(names.flat())];
}

/** A wildcard in a certificate stands for nothing: `*.example` belongs to a web server, and not to `shop.example`. */
function listedNameOf(certificate: X509Certificate, entries: readonly string[]): string | undefined {
  const dnsNames = dnsNamesOf(certificate);
  const matches = (name: string, entry: string): boolean => {
    if (entry.startsWith('*.'))
      return FIRST_LABEL.test(name) && name.replace(FIRST_LABEL, '*').toLowerCase() === entry.toLowerCase();
    return dnsNames.includes(name) ? name.toLowerCase() === entry.toLowerCase() : name === entry;
  };
  return namesIn(certificate).find((name) => entries.some((entry) => matches(name, entry)));
}
