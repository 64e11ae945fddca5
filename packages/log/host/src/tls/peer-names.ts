/**
 * Decides which server certificates have a replica's rights.
 *
 * Rule: a CA from `kvctl cert create` belongs to the cluster, so all its server certificates have them. Under any other
 *   CA, a certificate must name the host of a member, or match --tls-peer-names.
 * Why: a company's CA also certifies web servers, and a replica's rights include reading and changing all data.
 */
import type { X509Certificate } from 'node:crypto';
import { isIP } from 'node:net';
import { dnsNamesOf, isClusterAuthority, matchesHost } from '@kvd/protocol';
import { isIssuedBy } from './credentials.js';

const NAME = /^(\*\.)?[a-z\d_-]+(\.[a-z\d_-]+)*$/;

/**
 * Parses `backup.example,*.kvd.example,10.0.0.9`. As in a certificate, `*` stands for the first label of a name. An empty
 * text is an empty list.
 * @throws Error naming the entry that is malformed
 */
export function parsePeerNames(text: string): string[] {
  if (text.trim() === '') return [];
  return text.split(',').map((entry) => {
    const name = entry.trim().toLowerCase();
    if (isIP(name) !== 0 || NAME.test(name)) return name;
    throw new Error(`"${entry}" is not a host name, *.DOMAIN or an IP address, without a port`);
  });
}

/** `names` are hosts, or entries of parsePeerNames(). The certificate's chain must have been verified. */
export function hasPeerName(
  certificate: X509Certificate,
  names: readonly string[],
  authorities: readonly X509Certificate[],
): boolean {
  return (
    names.some((name) => matchesName(certificate, name)) || isFromClusterAuthority(certificate, authorities)
  );
}

export function isFromClusterAuthority(
  certificate: X509Certificate,
  authorities: readonly X509Certificate[],
): boolean {
  return authorities.some((authority) => isClusterAuthority(authority) && isIssuedBy(certificate, authority));
}

function matchesName(certificate: X509Certificate, name: string): boolean {
  if (!name.startsWith('*.')) return matchesHost(certificate, name);
  return dnsNamesOf(certificate).some((each) => each.toLowerCase().replace(/^[^.]+/, '*') === name);
}
