/** A leader's membership manager, with a mock of the rest of the replica. */
import {
  type Configuration,
  type ConfigurationAt,
  type Identity,
  type Member,
  type PaxosNode,
  type ReplicaId,
  type Slot,
  ZERO_BALLOT,
} from '@kvd/paxos';
import type { MemberChange, MembersReport, Response } from '@kvd/store-protocol';
import type { PeerMessage, ProgressReport } from '../src/wire/peer-messages.js';
import { MembershipManager } from '../src/membership/membership.js';
import { Neighbors } from '../src/peers/neighbors.js';
import { PendingRequest } from '../src/requests/pending-request.js';
import { CLUSTER_VERSION_MIN } from '@kvd/protocol';
import { ClusterVersionManager } from '../src/membership/cluster-version-manager.js';
import { SiteTracker } from '../src/sites/site-tracker.js';
import { Tracer } from '../src/tracer.js';
import type { MembershipDependencies } from '../src/membership/dependencies.js';

class MembersCall extends PendingRequest {
  protected isDeduplicated(): boolean {
    return false;
  }
}

export const ALPHA = 8;
export const REPORT_TICKS = 2;
export const ELECTION_TICKS = 10;

export const incarnation = (id: ReplicaId, life = 0): string =>
  `${id}`.padStart(16, '0') + `${life}`.padStart(16, '0');
export const identity = (id: ReplicaId, life = 0): Identity => ({
  replicaId: id,
  incarnation: incarnation(id, life),
});
export const addressOf = (id: ReplicaId): string => `h:${id}`;

export function configurationOf(
  ids: readonly ReplicaId[],
  roles: Partial<Record<number, Member['role']>> = {},
): Configuration {
  const members = ids.map((id) => ({
    ...identity(id),
    role: roles[id] ?? ('voter' as const),
    address: addressOf(id),
  }));
  return {
    clusterId: 'c'.repeat(32),
    alpha: ALPHA,
    replaces: 0,
    members,
    level: CLUSTER_VERSION_MIN,
    acceptQuorum: 0,
  };
}

/** Test fixture: replica 1 as an established leader, and the reports of its peers. */
export class Stage {
  chosenThrough: Slot = 100;
  latest: ConfigurationAt;
  isEstablished = true;
  writeNumber = 1;
  isDiskFull = false;
  leader: ReplicaId = 1;
  private rounds = 0;
  readonly proposed: Configuration[] = [];
  sent: { readonly to: ReplicaId; readonly message: PeerMessage }[] = [];
  readonly handedTo: (ReplicaId | null)[] = [];
  readonly dismissed: Slot[] = [];
  readonly answers: Response[] = [];
  readonly retried: PendingRequest[] = [];
  readonly neighbours = new Neighbors(
    identity(1),
    { address: addressOf(1), initialMembers: null },
    undefined,
  );
  readonly membership: MembershipManager;
  /**
   * The reporting incarnations. `durable` is the durable slot that each one reports; null means the last chosen slot.
   */
  private readonly speaking = new Map<
    string,
    { id: Identity; durable: Slot | null; hears: Identity[]; witness: boolean; slowMs: number | null }
  >();

  /** `level` is the cluster version that replica 1 supports. The peers announce theirs when they connect. */
  constructor(
    configuration: Configuration,
    readmit: 'auto' | 'manual' = 'auto',
    level = CLUSTER_VERSION_MIN,
  ) {
    this.latest = { slot: 1, configuration };
    this.membership = new MembershipManager(this.host(readmit, level));
    for (const { replicaId } of configuration.members) if (replicaId !== 1) this.speaks(identity(replicaId));
  }

  /** Builds the mock dependencies through which Membership sees this fixture. */
  host(readmit: 'auto' | 'manual', level: number, self = identity(1)): MembershipDependencies {
    const live = (getters: Record<string, () => unknown>, rest: object = {}): object =>
      Object.defineProperties(
        rest,
        Object.fromEntries(Object.entries(getters).map(([name, get]) => [name, { get }])),
      );
    const chosenThrough = (): Slot => this.chosenThrough;
    const isEstablished = (): boolean => this.isEstablished;
    const configurations = live(
      { latest: () => this.latest, all: () => [this.latest] },
      { from: () => [this.latest.configuration], listsMember: () => self.replicaId === 1 },
    );
    const node = live(
      {
        chosenThrough,
        proposedThrough: chosenThrough,
        isEstablished,
        canPropose: isEstablished,
        leader: () => this.leader,
        confirmedRound: () => ++this.rounds,
      },
      {
        configurations,
        propose: ({ configuration }: { configuration: Configuration }): Slot => {
          this.proposed.push(configuration);
          return this.chosenThrough + 1;
        },
        step: (input: { type: string; to: ReplicaId | null }): void => {
          if (input.type !== 'transfer') return;
          this.handedTo.push(input.to);
          this.isEstablished = false;
        },
      },
    );
    const parts = {
      identity: self,
      options: { readmit, heartbeatMs: REPORT_TICKS, electionTimeoutMs: ELECTION_TICKS },
      toTicks: (ms: number) => ms,
      slowMs: () => 0,
      canLead: () => true,
      isDiskFull: () => this.isDiskFull,
      node,
      neighbors: this.neighbours,
      versions: new ClusterVersionManager(level, self, this.neighbours, () => node as PaxosNode),
      tracer: new Tracer({ event: () => undefined }, 1),
      ports: {
        log: { recovered: { promised: ZERO_BALLOT } },
        transport: {},
      },
      service: {
        hints: {
          howToStart: () => 'start it',
          readmitCommand: 'a readmission',
          siteOption: 'a site',
          mayForce: true,
        },
      },
      logDriver: live({ writeNumber: () => this.writeNumber }, { isWritable: true, truncatedThrough: 0 }),
      durableThrough: chosenThrough,
      appliedThrough: chosenThrough,
      traffic: { send: (to: ReplicaId, message: PeerMessage) => this.sent.push({ to, message }) },
      retryRequest: (pending: PendingRequest, why: string) => {
        this.retried.push(pending);
        pending.fail('KVD_UNAVAILABLE', why);
      },
      onFailure: ({ slot }: { slot: Slot }) => this.dismissed.push(slot),
    };
    const deps = parts as unknown as MembershipDependencies;
    return { ...deps, sites: new SiteTracker(deps) };
  }

  /** Connects the replica, which sends reports from now on. */
  speaks(
    id: Identity,
    {
      durable = null,
      hears = [],
      witness = false,
      slowMs = 1,
    }: Partial<{ durable: Slot | null; hears: Identity[]; witness: boolean; slowMs: number | null }> = {},
  ): void {
    if (!this.neighbours.find(id)) this.connects(id);
    this.speaking.set(id.incarnation, { id, durable, hears, witness, slowMs });
  }

  connects(id: Identity, level = CLUSTER_VERSION_MIN): void {
    this.neighbours.onConnected(id, addressOf(id.replicaId), level);
    this.membership.onConnected(id);
  }

  fallsSilent(id: Identity): void {
    this.neighbours.onDisconnected(id);
    this.speaking.delete(id.incarnation);
  }

  run(ticks: number): this {
    for (let i = 0; i < ticks; i++) {
      for (const { id, durable, hears, witness, slowMs } of this.speaking.values()) {
        const report: ProgressReport = {
          type: 'report',
          durableThrough: durable ?? this.chosenThrough,
          heldThrough: 0,
          heldSlot: 0,
          slowMs,
          witness,
          hears,
        };
        this.membership.onReport(id, report);
      }
      this.membership.tick();
    }
    return this;
  }

  /** Completes the proposed change: it is chosen, takes effect, and is learned by all reporting replicas. */
  carryOut(): void {
    const configuration = this.proposed.at(-1) as Configuration;
    const slot = this.chosenThrough + 1;
    this.latest = { slot, configuration };
    this.chosenThrough = slot + ALPHA - 1;
    this.membership.onApplied(slot);
    this.run(2 * REPORT_TICKS);
  }

  ask(change: MemberChange | null, { plan = false, force = false } = {}): PendingRequest {
    const request = { type: 'members', timeoutMs: 1000, change, plan, force } as const;
    const sink = { reply: (_: number, response: Response) => void this.answers.push(response) };
    const pending = new MembersCall(sink, 1, request, false, { count: 0 });
    this.membership.handleRequest(pending, request);
    return pending;
  }

  get answer(): Response | undefined {
    return this.answers.at(-1);
  }

  get report(): MembersReport {
    if (this.answer?.type !== 'members') throw new Error(`answered ${JSON.stringify(this.answer)}`);
    return this.answer.report;
  }

  get proposedMembers(): string[] {
    const roles = { voter: 'v', learner: 'l', witness: 'w' };
    return (this.proposed.at(-1)?.members ?? []).map(
      ({ replicaId, role, incarnation: of }) =>
        `${replicaId}${roles[role]}${of === incarnation(replicaId) ? '' : "'"}`,
    );
  }
}

export const LONG = 4 * ELECTION_TICKS;
