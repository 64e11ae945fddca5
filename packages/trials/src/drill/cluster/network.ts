/**
 * Controls the links between the replicas of a drill, with a proxy for every ordered pair. A replica sends
 * only on connections that it dialled, so the proxy from a to b carries exactly what a says to b.
 */
import { type Condition, LinkProxy } from './link-proxy.js';

const OPEN: Condition = { type: 'open' };
const HELD: Condition = { type: 'held' };

export class Network {
  private constructor(
    private readonly ids: readonly number[],
    private readonly links: ReadonlyMap<string, LinkProxy>,
  ) {}

  /** Opens the links of the founding members. Replicas that join later talk to all directly. */
  static async open(
    founders: readonly number[],
    addressOf: (id: number) => string,
    random: () => number,
  ): Promise<Network> {
    const links = new Map<string, LinkProxy>();
    for (const from of founders) {
      for (const to of founders) {
        if (from === to) continue;
        links.set(`${from} ${to}`, await LinkProxy.open(Number(addressOf(to).split(':')[1]), random));
      }
    }
    return new Network([...founders], links);
  }

  /** The value of --dial for a founding member: it reaches the others through their proxies. */
  dialOf(id: number): string {
    if (!this.ids.includes(id)) return '';
    const others = this.ids.filter((peer) => peer !== id);
    return others.map((peer) => `${peer}=${this.link(id, peer).address}`).join(',');
  }

  /** Sets the condition of the links from each of `from` to each of `to`. */
  set(from: readonly number[], to: readonly number[], condition: Condition): void {
    for (const a of from) for (const b of to) if (a !== b) this.link(a, b).set(condition);
  }

  /** Cuts all links between two groups. */
  part(one: readonly number[], other: readonly number[]): void {
    this.set(one, other, HELD);
    this.set(other, one, HELD);
  }

  /** Cuts the links from `from` to `to`, in this direction only. */
  mute(from: readonly number[], to: readonly number[]): void {
    this.set(from, to, HELD);
  }

  /** Ends the connections between two replicas, in both directions. */
  reset(a: number, b: number): void {
    this.link(a, b).reset();
    this.link(b, a).reset();
  }

  /** Adds up what the links have done. */
  effects(): LinkProxy['effects'] {
    const sum = { held: 0, late: 0, reset: 0 };
    for (const { effects } of this.links.values()) {
      sum.held += effects.held;
      sum.late += effects.late;
      sum.reset += effects.reset;
    }
    return sum;
  }

  heal(): void {
    this.set(this.ids, this.ids, OPEN);
  }

  close(): void {
    for (const link of this.links.values()) link.close();
  }

  private link(from: number, to: number): LinkProxy {
    const link = this.links.get(`${from} ${to}`);
    if (link === undefined) throw new Error(`there is no link from ${from} to ${to}`);
    return link;
  }
}
