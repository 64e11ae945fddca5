/**
 * A simulated wide-area network: TCP proxies on loopback that delay all bytes by half of the round trip between two
 * sites, and count those that cross from one site to another.
 */
import { type LinkCondition, LinkProxy } from '@kvd/processes';
import { ROUND_TRIP_MS, type Site } from './layouts.js';

/** Who opens the connections to a proxy. */
export type Dialer = 'client' | 'replica';

export interface Route {
  readonly dialer: Dialer;
  readonly from: Site;
  readonly to: Site;
  /** The port of the replica at `to`. */
  readonly port: number;
}

export class WideAreaNetwork {
  private lostSite: Site | null = null;
  private readonly proxies = new Map<LinkProxy, Route>();

  /** The bytes sent between different sites so far, in both directions. */
  get crossSiteBytes(): Record<Dialer, number> {
    const bytes = { client: 0, replica: 0 };
    for (const [{ receivedBytes }, { dialer, from, to }] of this.proxies)
      if (from !== to) bytes[dialer] += receivedBytes.outbound + receivedBytes.inbound;
    return bytes;
  }

  /** Opens a proxy, and returns its port. */
  async open(route: Route): Promise<number> {
    const proxy = await LinkProxy.open(route.port, Math.random, 'all');
    proxy.set(this.conditionOf(route));
    this.proxies.set(proxy, route);
    return proxy.port;
  }

  /** Makes a site a black hole: nothing enters or leaves it, not even the end of a connection. Null restores it. */
  setLostSite(site: Site | null): void {
    this.lostSite = site;
    for (const [proxy, route] of this.proxies) proxy.set(this.conditionOf(route));
  }

  close(): void {
    for (const proxy of this.proxies.keys()) proxy.close();
  }

  private conditionOf({ from, to }: Route): LinkCondition {
    const isBlocked = from !== to && (this.lostSite === from || this.lostSite === to);
    return isBlocked ? { type: 'held' } : { type: 'distant', roundTripMs: ROUND_TRIP_MS[from][to] };
  }
}
