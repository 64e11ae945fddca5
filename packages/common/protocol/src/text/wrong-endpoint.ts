/** Explains why a request did not reach kvd: another service is listening there, or kvd accepts only TLS. No I/O. */
import { isUint8Array } from 'node:util/types';
import { describeTlsError } from './tls-errors.js';

/** First bytes of TLS records: an alert, and a part of a handshake. */
const TLS_RECORDS = [0x15, 0x16];

/** Returns undefined if the error has another cause, which its own message then describes. */
export function describeWrongEndpoint(error: Error): string | undefined {
  const tlsProblem = describeTlsError(error);
  if (tlsProblem !== undefined) return tlsProblem;
  const code: unknown = Reflect.get(error, 'code');
  if (code === 'ECONNRESET' && error.message === 'socket hang up')
    return 'the connection was closed without a response; the port may accept only TLS';
  // The HPE_ codes come from the HTTP parser of Node.js.
  if (typeof code !== 'string' || !code.startsWith('HPE_')) return undefined;
  const response: unknown = Reflect.get(error, 'rawPacket');
  // The second byte of a TLS record is the major version, which is 3.
  const isTls = isUint8Array(response) && TLS_RECORDS.includes(response[0] ?? 0) && response[1] === 3;
  return isTls
    ? 'it requires TLS: use https:// or specify a CA'
    : 'this is not a kvd server: its response is not HTTP';
}
