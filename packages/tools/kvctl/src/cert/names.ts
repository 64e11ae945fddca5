/** Validates and normalizes the host names and client names for which kvctl issues certificates. No I/O. */
import { isIP, isIPv6 } from 'node:net';
import { domainToASCII } from 'node:url';
import { usage } from '../errors.js';

export interface Host {
  /** The host as the user typed it. Also the base name of its files. */
  readonly typed: string;
  readonly type: 'dns' | 'ip';
  /** The normalized form used in certificates. */
  readonly name: string;
}

const HOST_LENGTH_MAX = 253;
const LABEL = /^[a-z0-9_]([a-z0-9_-]{0,61}[a-z0-9_])?$/;
/** A valid client name. It becomes the certificate's common name, which has at most 64 characters (RFC 5280). */
const CLIENT = /^[a-z0-9_][a-z0-9._@+-]{0,63}$/i;
/** The wildcard (unspecified) addresses. */
const WILDCARD_ADDRESSES = ['0.0.0.0', '::'];

/** @throws CliError usage that says what is wrong with the host */
export function parseHost(option: string, text: string): Host {
  const invalid = (reason: string) => usage(`${option}: '${text}' ${reason}`);
  const typed = text.replace(/^\[(.+)\]$/, '$1');
  if (isIP(typed) !== 0) {
    if (typed.includes('%')) throw invalid('has an IPv6 zone, which a certificate cannot contain');
    const name = isIPv6(typed) ? shortIPv6(typed) : typed;
    if (WILDCARD_ADDRESSES.includes(name))
      throw invalid('is a wildcard listen address; specify the address at which others reach the host');
    return { typed, type: 'ip', name };
  }
  if (typed.includes('*'))
    throw invalid('has a wildcard; a certificate identifies one replica, so list each host');
  if (/:\d+$/.test(typed)) throw invalid('has a port; a certificate is for all ports of a host');
  const name = domainToASCII(typed);
  const labels = name.split('.');
  // Also reject a numeric last label (a mistyped IP address), and characters that are special in a path or URL.
  const isName =
    name.length <= HOST_LENGTH_MAX &&
    labels.every((label) => LABEL.test(label)) &&
    !/^\d+$/.test(labels.at(-1) ?? '') &&
    !/[/\\%]/.test(typed);
  if (!isName) throw invalid('is not a valid host name or IP address');
  return { typed, type: 'dns', name };
}

/** @throws CliError usage if the name is not valid both as a file name and as a certificate name */
export function parseClient(option: string, text: string): string {
  if (CLIENT.test(text)) return text;
  throw usage(
    `${option}: '${text}' is not a name of up to 64 letters (a to z), digits and . _ @ + - that begins with a letter or a digit`,
  );
}

/** Writes an IPv6 address in its shortest form: as ::1, not as 0:0:0:0:0:0:0:1. */
export function shortIPv6(address: string): string {
  return new URL(`http://[${address}]`).hostname.slice(1, -1);
}
