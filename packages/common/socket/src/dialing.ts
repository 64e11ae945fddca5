/**
 * DNS resolution and the connect timeout for new connections to HOST:PORT. The name is resolved for each connection,
 * because its address may change. While DNS is slow or failing, the last known address is used. Time spent on the
 * lookup does not count toward the connect timeout.
 */
import { lookup, type LookupAddress, type LookupOptions } from 'node:dns';
import { isIP, type LookupFunction } from 'node:net';
import { clearTimeout, setTimeout } from './timers.js';

/**
 * The timeout of a DNS lookup. It is long because a resolver whose first name server is down needs 5 s for each query,
 * and makes several queries if search domains are configured.
 */
const LOOKUP_MS_MAX = 30_000;
/** If a lookup takes longer than this, the last known addresses are used. */
const CACHE_FALLBACK_MS = 500;
/** The cache is emptied when it would hold more host names than this. */
const NAMES_MAX = 1_000;
/** Deno 2.3 rejects a request with the `lookup` option, so Deno is left to resolve names itself. */
export const HAS_LOOKUP_OPTION = process.versions['deno'] === undefined;

type LookupCallback = (error: NodeJS.ErrnoException | null, addresses: readonly LookupAddress[]) => void;

/** HOST:PORT without the port, and without the brackets of an IPv6 address. */
export function hostOf(address: string): string {
  return address.slice(0, address.lastIndexOf(':')).replace(/^\[|\]$/g, '');
}

class DnsCache {
  private readonly addresses = new Map<string, readonly LookupAddress[]>();
  /** The callers that wait for a lookup in flight, so that a slow resolver is queried only once. */
  private readonly waiting = new Map<string, LookupCallback[]>();

  lookup(name: string, options: LookupOptions, callback: LookupCallback): void {
    const cached = this.addresses.get(name);
    let isAnswered = false;
    const finish: LookupCallback = (error, addresses) => {
      if (isAnswered) return;
      isAnswered = true;
      clearTimeout(timer);
      if (error === null || cached === undefined) callback(error, addresses);
      else callback(null, cached);
    };
    const timer =
      cached === undefined ? undefined : setTimeout(() => finish(null, cached), CACHE_FALLBACK_MS);
    const waiting = this.waiting.get(name);
    if (waiting !== undefined) {
      waiting.push(finish);
      return;
    }
    this.waiting.set(name, [finish]);
    lookup(name, { ...options, all: true }, (error, addresses) => {
      if (error === null) this.remember(name, addresses);
      const callbacks = this.waiting.get(name) ?? [];
      this.waiting.delete(name);
      for (const notify of callbacks) notify(error, addresses);
    });
  }

  private remember(name: string, addresses: readonly LookupAddress[]): void {
    if (!this.addresses.has(name) && this.addresses.size >= NAMES_MAX) this.addresses.clear();
    this.addresses.set(name, addresses);
  }
}

/** Shared by all connections of the process, which dial the same few names. */
const dnsCache = new DnsCache();

/** Calls `onTimeout` if a connection attempt takes too long: first to resolve the name, then to respond. */
export class DialDeadline {
  /** True while the host name is being resolved. */
  isLookingUp: boolean;
  private readonly timeoutMs: number;
  private readonly onTimeout: (reason: string) => void;
  private timer: NodeJS.Timeout;

  /**
   * `timeoutMs` counts from when the address is resolved. `onTimeout` is called at most once, and not after clear();
   * its `reason` is worded to follow the address in a message.
   */
  constructor(address: string, timeoutMs: number, onTimeout: (reason: string) => void) {
    this.timeoutMs = timeoutMs;
    this.onTimeout = onTimeout;
    this.isLookingUp = HAS_LOOKUP_OPTION && isIP(hostOf(address)) === 0;
    this.timer = this.isLookingUp
      ? setTimeout(() => onTimeout(`could not be resolved within ${LOOKUP_MS_MAX} ms`), LOOKUP_MS_MAX)
      : this.startConnectTimer();
  }

  /** The `lookup` option for the connection. It uses the DNS cache, and starts the connect timeout when it finishes. */
  get lookup(): LookupFunction | undefined {
    return HAS_LOOKUP_OPTION ? this.lookUpName : undefined;
  }

  private readonly lookUpName: LookupFunction = (name, options, callback) => {
    dnsCache.lookup(name, options, (error, addresses) => {
      if (this.isLookingUp) {
        this.isLookingUp = false;
        clearTimeout(this.timer);
        this.timer = this.startConnectTimer();
      }
      const [first] = addresses ?? [];
      if (error !== null || first === undefined) callback(error ?? new Error(`${name} has no address`), '');
      else if (options.all) callback(null, [...addresses]);
      else callback(null, first.address, first.family);
    });
  };

  clear(): void {
    this.isLookingUp = false;
    clearTimeout(this.timer);
  }

  private startConnectTimer(): NodeJS.Timeout {
    return setTimeout(() => this.onTimeout(`did not respond within ${this.timeoutMs} ms`), this.timeoutMs);
  }
}
