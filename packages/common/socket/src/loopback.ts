/** Recognizes loopback addresses, and keeps connections that carry credentials without TLS on this machine. */
import { lookup as systemLookup } from 'node:dns';
import { isIP, type LookupFunction } from 'node:net';
import { KvdError } from '@kvd/protocol';
import { HAS_LOOKUP_OPTION, hostOf } from './dialing.js';

/** Matches loopback addresses: IPv4, IPv4-mapped IPv6, and ::1 with any number of zeros. */
const LOOPBACK = /^(::ffff:)?127\.|^[0:]*:0*1$/i;

/** `ip` is an IP address, without brackets. */
export function isLoopback(ip: string): boolean {
  return LOOPBACK.test(ip);
}

/** A connection was not opened, because it would have carried credentials to another machine without TLS. */
export class PlaintextCredentialsError extends KvdError {
  constructor(message: string) {
    super('KVD_BAD_REQUEST', message, 'not-done');
  }
}

/**
 * Returns the `lookup` option for a connection to `address` (HOST:PORT) that must not leave this machine. A name is
 * judged by the addresses that are then dialed, so it cannot change between the check and the connection.
 *
 * @param message of the error with which the connection fails if the name has no loopback address
 * @throws PlaintextCredentialsError if no lookup is needed to tell that the address is not on loopback
 */
export function loopbackOnly(
  address: string,
  message: string,
  lookup: LookupFunction = systemLookup,
): LookupFunction | undefined {
  const host = hostOf(address);
  if (isIP(host) !== 0 || !HAS_LOOKUP_OPTION) {
    if (isIP(host) === 0 ? host === 'localhost' : isLoopback(host)) return undefined;
    throw new PlaintextCredentialsError(message);
  }
  return (name, options, callback) =>
    lookup(name, { ...options, all: true }, (error, found) => {
      const addresses = Array.isArray(found) ? found.filter((each) => isLoopback(each.address)) : [];
      const [first] = addresses;
      if (first === undefined) callback(error ?? new PlaintextCredentialsError(message), '');
      else if (options.all) callback(null, addresses);
      else callback(null, first.address, first.family);
    });
}
