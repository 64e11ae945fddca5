/** Matches loopback addresses: IPv4, IPv4-mapped IPv6, and ::1 with any number of zeros. */
const LOOPBACK = /^(::ffff:)?127\.|^[0:]*:0*1$/i;

/** `ip` is an IP address, without brackets. */
export function isLoopback(ip: string): boolean {
  return LOOPBACK.test(ip);
}
