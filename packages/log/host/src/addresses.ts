/**
 * Parses HOST:PORT, the list ID=HOST:PORT,… of --peers, and the list HOST:PORT,… of --join. No I/O: host names are not
 * resolved. Errors name the part that is wrong.
 */
import { ADDRESS_BYTES_MAX, MEMBERS_MAX, WITNESS_SUFFIX } from '@kvd/protocol';

export interface HostPort {
  /** A name, an IPv4 address, or an IPv6 address without brackets. */
  readonly host: string;
  readonly port: number;
}

export interface PeerAddress {
  readonly id: number;
  /** HOST:PORT, with an IPv6 host in brackets. */
  readonly address: string;
}

/** An initial member of a cluster, as --peers lists it. A witness votes but stores no keys. */
export interface InitialMember extends PeerAddress {
  readonly role: 'voter' | 'witness';
}

/**
 * The placeholder address of a replica that opens no port, such as one embedded in an application. RFC 2606 reserves
 * the name, so no host can ever have it.
 */
export const NO_ADDRESS = 'none.invalid:1';

export const REPLICA_ID_MAX = 2 ** 31 - 1;
const HOST_NAME = /^[A-Za-z0-9_]([A-Za-z0-9_.-]*[A-Za-z0-9_.])?$/;
const IPV6_IN_BRACKETS = /^\[([0-9A-Fa-f:.]+(%[A-Za-z0-9_.-]+)?)\]$/;

/** @throws Error when `text` is not HOST:PORT. The message begins with the text. */
export function parseAddress(text: string): HostPort {
  const invalid = (reason: string): Error => new Error(`"${text}" is not HOST:PORT: ${reason}`);
  if (Buffer.byteLength(text) > ADDRESS_BYTES_MAX)
    throw invalid(`it is longer than ${ADDRESS_BYTES_MAX} bytes`);
  const colon = text.lastIndexOf(':');
  if (colon < 0 || text.endsWith(']')) throw invalid('the port is missing');
  const hostText = text.slice(0, colon);
  const portText = text.slice(colon + 1);
  if (hostText === '') throw invalid('the host is missing');
  const port = /^\d{1,5}$/.test(portText) ? Number(portText) : 0;
  if (port < 1 || port > 65_535) throw invalid(`the port must be from 1 to 65535, not "${portText}"`);
  const ipv6 = IPV6_IN_BRACKETS.exec(hostText)?.[1];
  if (ipv6 !== undefined) return { host: ipv6, port };
  if (hostText.includes(':')) throw invalid('an IPv6 address goes in brackets, as in [::1]:15000');
  if (!HOST_NAME.test(hostText)) throw invalid(`"${hostText}" is not a host name`);
  return { host: hostText, port };
}

export function formatAddress({ host, port }: HostPort): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

/**
 * Returns why no client can connect to an address, as the end of a sentence, or null if clients can. parseAddress()
 * accepts such addresses, because data directories of earlier versions may contain them.
 */
export function unreachableReasonOf(address: string): string | null {
  const { host } = parseAddress(address);
  const [, zone] = host.split('%');
  if (zone !== undefined) return `%${zone} is a zone id, which is valid on one machine only`;
  if (URL.canParse(`http://${address}/`) && !host.includes('..')) return null;
  // URL parsers treat a host whose last label is a decimal or hexadecimal number as an IPv4 address.
  return /(^|\.)(\d+|0x[\da-f]*)\.?$/i.test(host)
    ? `a host that ends in a number must be an IPv4 address, and "${host}" is not`
    : `"${host}" is not a host name`;
}

/** True for a wildcard address (all interfaces), which can be listened on but not connected to. */
export function isWildcard(hostPort: HostPort): boolean {
  const url = `http://${formatAddress(hostPort)}/`;
  return URL.canParse(url) && ['0.0.0.0', '[::]'].includes(new URL(url).hostname);
}

/**
 * Parses `db1:15000,db2:15000`. Duplicates are removed.
 * @throws Error naming the malformed entry, or when there are too many
 */
export function parseAddresses(text: string): string[] {
  const addresses = text.split(',').map((part) => formatAddress(parseAddress(part.trim())));
  if (addresses.length > MEMBERS_MAX)
    throw new Error(`${addresses.length} addresses; the limit is ${MEMBERS_MAX}`);
  return [...new Set(addresses)];
}

/**
 * Parses `1=127.0.0.1:15000,2=[::1]:15000,3=db3:15000/witness` and sorts the members by id.
 * @throws Error naming the entry that is malformed or given twice
 */
export function parsePeers(text: string): InitialMember[] {
  const parts = text.split(',').map((part) => part.trim());
  if (parts.length > MEMBERS_MAX) throw new Error(`${parts.length} members; the limit is ${MEMBERS_MAX}`);
  const peers: InitialMember[] = [];
  for (const part of parts) {
    const role = part.endsWith(WITNESS_SUFFIX) ? 'witness' : 'voter';
    const entry = role === 'witness' ? part.slice(0, -WITNESS_SUFFIX.length) : part;
    const match = /^(\d{1,10})=(.+)$/.exec(entry);
    const id = Number(match?.[1] ?? 0);
    if (match === null || id < 1 || id > REPLICA_ID_MAX) {
      throw new Error(`"${part}" is not ID=HOST:PORT with a positive number as ID`);
    }
    const address = formatAddress(parseAddress(match[2] ?? ''));
    const duplicate = peers.find((peer) => peer.id === id || peer.address === address);
    if (duplicate?.id === id) throw new Error(`replica ${id} is listed twice`);
    if (duplicate !== undefined)
      throw new Error(`replicas ${duplicate.id} and ${id} have the same address ${address}`);
    peers.push({ id, address, role });
  }
  return peers.sort((a, b) => a.id - b.id);
}

/**
 * Parses --dial, which overrides the addresses of peers, such as `2=127.0.0.1:25001,3=127.0.0.1:25002`. Sorts the
 * entries by id.
 * @throws Error naming the entry that is malformed or given twice
 */
export function parseDial(text: string): PeerAddress[] {
  const replicas = parsePeers(text);
  if (replicas.some(({ role }) => role === 'witness'))
    throw new Error('/witness is allowed only in the list of peers');
  return replicas.map(({ id, address }) => ({ id, address }));
}

/** Formats members as --peers takes them. */
export function formatPeers(peers: readonly InitialMember[]): string {
  return peers
    .map(({ id, address, role }) => `${id}=${address}${role === 'witness' ? WITNESS_SUFFIX : ''}`)
    .join(',');
}
