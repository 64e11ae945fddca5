/**
 * Controls the network links between the replicas of a drill (a fault-injection test), with one TCP proxy per ordered
 * pair. A replica sends only on connections that it dialed, so the proxy from a to b carries exactly the messages from
 * a to b.
 */
import { HOST, type LinkCondition, type LinkEffect, LinkProxy, OPEN } from '@kvd/processes';

export const BLOCKED: LinkCondition = { type: 'held' };

export class DrillNetwork {
  private readonly links: { readonly from: number; readonly to: number; readonly proxy: LinkProxy }[] = [];
  private readonly clientLinks: LinkProxy[] = [];

  /** Opens the links of the initial members. Replicas that join later talk to all directly. */
  async open(
    initialMembers: readonly number[],
    addressOf: (id: number) => string,
    random: () => number,
  ): Promise<void> {
    for (const from of initialMembers)
      for (const to of initialMembers)
        if (from !== to)
          this.links.push({
            from,
            to,
            proxy: await LinkProxy.open(Number(addressOf(to).split(':')[1]), random),
          });
  }

  /**
   * Opens links with this condition from a client to the replicas `ids`. Returns a function that maps each address of those replicas
   * to that of its link, and leaves other addresses as they are.
   */
  async openClientLinks(
    ids: readonly number[],
    condition: LinkCondition,
  ): Promise<(address: string) => string> {
    const routes = new Map<string, string>();
    for (const { proxy } of this.links.filter(({ to }) => ids.includes(to))) {
      const link = await LinkProxy.open(proxy.targetPort, proxy.random, 'all');
      link.set(condition);
      this.clientLinks.push(link);
      routes.set(proxy.address, link.address).set(`${HOST}:${proxy.targetPort}`, link.address);
    }
    return (address) => routes.get(address) ?? address;
  }

  /** The value of kvd's --dial flag (`ID=HOST:PORT,…`) that makes replica `id` reach the others through the proxies. */
  dialFlagOf(id: number): string {
    return this.links
      .filter(({ from }) => from === id)
      .map(({ to, proxy }) => `${to}=${proxy.address}`)
      .join(',');
  }

  /** Sets the condition of the links from each of `from` to each of `to`, in this direction only. */
  set(from: readonly number[], to: readonly number[], condition: LinkCondition): void {
    for (const a of from) for (const b of to) if (a !== b) this.link(a, b).set(condition);
  }

  /** Partitions two groups from each other, or sets another condition on all links between them. */
  partition(one: readonly number[], other: readonly number[], condition = BLOCKED): void {
    this.set(one, other, condition);
    this.set(other, one, condition);
  }

  /** Resets the connections between two replicas, in both directions. */
  reset(a: number, b: number): void {
    this.link(a, b).reset();
    this.link(b, a).reset();
  }

  /** How often the proxies have blocked data (`held`), delayed data (`late`) or `reset` a connection, in total. */
  count(effect: LinkEffect): number {
    return this.links.reduce((sum, { proxy }) => sum + proxy.effects[effect], 0);
  }

  heal(): void {
    for (const { proxy } of this.links) proxy.set(OPEN);
  }

  close(): void {
    for (const { proxy } of this.links) proxy.close();
    for (const link of this.clientLinks) link.close();
  }

  private link(from: number, to: number): LinkProxy {
    const found = this.links.find((link) => link.from === from && link.to === to);
    if (found === undefined) throw new Error(`there is no link from ${from} to ${to}`);
    return found.proxy;
  }
}
