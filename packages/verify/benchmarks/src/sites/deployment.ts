/**
 * A deployment of the `sites` benchmark: replicas with kvd's default settings in one layout, a client at each site, and
 * the simulated network between all of them. The benchmark's own status requests bypass that network.
 */
import { type MemberChange, type MembersReport, membersQueryJson } from '@kvd/store-protocol';
import { type InitialMember } from '@kvd/processes';
import { allocateMembers, Cluster } from '../harness/cluster.js';
import { kvd, kvdCommandLine } from '../harness/kvd-system.js';
import { fetchJson } from '../harness/probes.js';
import { toFlags } from '../harness/programs.js';
import type { Sandbox } from '../harness/sandbox.js';
import type { Member, System } from '../harness/system.js';
import { waitFor } from '../harness/wait.js';
import { type Layout, MAIN_SITE, type PlacedReplica, PREFERRED_SITES, type Site, SITES } from './layouts.js';
import { type Dialer, WideAreaNetwork } from './network.js';
import { SiteClient } from './site-client.js';

/** For each site, the port of the proxy that leads to the port of each replica. */
type ProxyPorts = ReadonlyMap<Site, Readonly<Record<number, number>>>;

/** Runs `action` on a new deployment whose leader is at the main site, and removes the deployment afterward. */
export async function withDeployment<T>(
  sandbox: Sandbox,
  layout: Layout,
  action: (deployment: Deployment) => Promise<T>,
): Promise<T> {
  const members = await allocateMembers(sandbox, 'sites', layout.replicas.length);
  const network = new WideAreaNetwork();
  const system = kvdAtSites(layout, await openProxies(network, 'replica', layout, members));
  const cluster = new Cluster(sandbox, system, sandbox.makeDirectory('sites'), members);
  const deployment = new Deployment(layout, cluster, network);
  try {
    await deployment.start();
    return await action(deployment);
  } finally {
    await deployment.stop();
  }
}

export class Deployment {
  /** One for each site. */
  clients: readonly SiteClient[] = [];

  constructor(
    readonly layout: Layout,
    readonly cluster: Cluster,
    readonly network: WideAreaNetwork,
  ) {}

  async start(): Promise<void> {
    const { cluster, layout, network } = this;
    await cluster.start(cluster.members);
    await this.changeMembers({ type: 'prefer-leader', sites: PREFERRED_SITES });
    for (const member of cluster.members)
      if (placementOf(layout, member).role === 'learner')
        await this.changeMembers({ type: 'demote', replicaId: member.id });
    await this.leaderAtMainSite();
    const proxyPorts = await openProxies(network, 'client', layout, cluster.members);
    const { sandbox, endpoints } = cluster;
    this.clients = await Promise.all(
      SITES.map((site) =>
        SiteClient.start(sandbox, { site, endpoints, proxyPorts: proxyPorts.get(site) ?? {} }),
      ),
    );
  }

  async stop(): Promise<void> {
    await Promise.all([this.cluster.stop(), ...this.clients.map((client) => client.stop())]);
    this.network.close();
  }

  /** Runs a task on all clients at once, and returns the result of each site. */
  atEachSite<T>(task: (client: SiteClient) => Promise<T>): Promise<{ site: Site; result: T }[]> {
    return Promise.all(
      this.clients.map(async (client) => ({ site: client.site, result: await task(client) })),
    );
  }

  siteOf(member: Member): Site {
    return placementOf(this.layout, member).site;
  }

  /** Waits until a replica at the main site leads. Replicas that are down are skipped. */
  leaderAtMainSite(): Promise<Member> {
    const candidates = this.cluster.members.filter((member) => this.siteOf(member) === MAIN_SITE);
    return waitFor(`a leader in ${MAIN_SITE}`, async () => {
      const leaders = candidates.map((member) => kvd.findLeader([member]).catch(() => undefined));
      return (await Promise.all(leaders)).find((leader) => leader !== undefined);
    });
  }

  /** The leader's report, with the predictions that `kvctl member plan` prints. */
  async membersReport(): Promise<MembersReport> {
    return fetchJson<MembersReport>(`http://${(await this.cluster.leader()).address}/v1/members`);
  }

  /** Repeats the request until the change is complete. It is refused until the leader knows the members' sites. */
  private async changeMembers(change: MemberChange): Promise<void> {
    const request = {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify(membersQueryJson({ change, plan: false, force: false })),
    };
    const url = `http://${this.cluster.endpoints[0]}/v1/members`;
    const isDone = async (): Promise<boolean> => (await fetchJson<MembersReport>(url, request)).done;
    await waitFor(`the change ${change.type}`, isDone, { intervalMs: 100 });
  }
}

async function openProxies(
  network: WideAreaNetwork,
  dialer: Dialer,
  layout: Layout,
  members: readonly Member[],
): Promise<ProxyPorts> {
  const proxyPorts = new Map<Site, Record<number, number>>();
  for (const from of SITES) {
    const ports: Record<number, number> = {};
    for (const member of members) {
      const port = member.ports.client;
      ports[port] = await network.open({ dialer, from, to: placementOf(layout, member).site, port });
    }
    proxyPorts.set(from, ports);
  }
  return proxyPorts;
}

/** Learners start as voters, because the initial members cannot include any. */
function kvdAtSites(layout: Layout, proxyPorts: ProxyPorts): System {
  const initialMember = (member: Member): InitialMember => ({
    ...member,
    isWitness: placementOf(layout, member).role === 'witness',
  });
  return {
    ...kvd,
    size: layout.replicas.length,
    configure(member, members) {
      const { site } = placementOf(layout, member);
      const dialEntry = ({ id, ports }: Member): string =>
        `${id}=127.0.0.1:${proxyPorts.get(site)?.[ports.client]}`;
      const flags = {
        site,
        dial: members
          .filter((other) => other !== member)
          .map(dialEntry)
          .join(','),
      };
      return kvdCommandLine(member, members.map(initialMember), toFlags(flags));
    },
  };
}

function placementOf({ replicas }: Layout, { id }: Member): PlacedReplica {
  const replica = replicas[id - 1];
  if (replica === undefined) throw new Error(`the layout has no replica ${id}`);
  return replica;
}
