/** Which membership changes a leader makes, and which it does not. The tests mock the rest of the replica. */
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
import { test } from 'tap';
import type { PeerMessage, ProgressReport } from '../src/wire/peer-messages.js';
import { MembershipManager } from '../src/membership/membership.js';
import { Neighbors } from '../src/peers/neighbors.js';
import { PendingRequest } from '../src/requests/pending-request.js';
import { CLUSTER_VERSION_MIN } from '@kvd/protocol';
import { ClusterVersionManager } from '../src/membership/cluster-version-manager.js';
import { SiteTracker } from '../src/sites/site-tracker.js';
import { Tracer } from '../src/tracer.js';
import { durableThrough } from '../src/state/durable-through.js';
import type { MembershipDependencies } from '../src/membership/dependencies.js';

class MembersCall extends PendingRequest {
  protected isDeduplicated(): boolean {
    return false;
  }
}

const ALPHA = 8;
const REPORT_TICKS = 2;
const ELECTION_TICKS = 10;

const incarnation = (id: ReplicaId, life = 0): string =>
  `${id}`.padStart(16, '0') + `${life}`.padStart(16, '0');
const identity = (id: ReplicaId, life = 0): Identity => ({
  replicaId: id,
  incarnation: incarnation(id, life),
});
const addressOf = (id: ReplicaId): string => `h:${id}`;

function configurationOf(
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
class Stage {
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

const LONG = 4 * ELECTION_TICKS;

test('a member that lost its disk is readmitted automatically once it has caught up', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.run(LONG);
  stage.fallsSilent(identity(3));
  stage.speaks(identity(3, 1), { durable: 40 });
  stage.run(LONG);
  t.equal(stage.proposed.length, 0, 'not while it is behind');
  t.match(stage.membership.noteOn(3), /is catching up/);
  stage.speaks(identity(3, 1), { durable: 100 });
  stage.run(REPORT_TICKS);
  t.strictSame(stage.proposedMembers, ['1v', '2v', "3v'"]);
  stage.run(LONG);
  t.equal(stage.proposed.length, 1, 'once');
  stage.carryOut();
  t.ok(stage.membership.isDone);
  t.end();
});

test('readmission requires at least the slots that were chosen when the leader first heard from the member', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.run(LONG);
  stage.fallsSilent(identity(3));
  stage.speaks(identity(3, 1), { durable: 99 });
  stage.run(LONG);
  t.equal(stage.proposed.length, 0, 'one slot is missing');
  stage.chosenThrough = 200;
  stage.run(LONG);
  stage.speaks(identity(3, 1), { durable: 199 });
  stage.run(LONG);
  t.equal(stage.proposed.length, 0, 'it must also have what was chosen some time ago');
  stage.speaks(identity(3, 1));
  stage.run(REPORT_TICKS);
  t.equal(stage.proposed.length, 1);
  t.end();
});

test('a report from before a reconnect is ignored, because a restart may have lost the state', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]), 'manual');
  stage.run(LONG);
  stage.fallsSilent(identity(3));
  stage.speaks(identity(3, 1));
  stage.run(LONG);
  stage.fallsSilent(identity(3, 1));
  stage.connects(identity(3, 1));
  const asked = stage.ask({ type: 'readmit', replicaId: 3 });
  stage.run(REPORT_TICKS);
  t.equal(stage.proposed.length, 0, 'it has not reported in this life');
  t.match(asked.waitReason, /has not reported yet/);
  stage.speaks(identity(3, 1), { durable: 0 });
  stage.run(REPORT_TICKS);
  t.equal(stage.proposed.length, 0, 'its state is lost');
  stage.speaks(identity(3, 1));
  stage.run(REPORT_TICKS);
  t.strictSame(stage.proposedMembers, ['1v', '2v', "3v'"]);
  t.end();
});

test('a new incarnation is not admitted while the configured one still responds to any replica', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.run(LONG);
  stage.speaks(identity(3, 1));
  stage.run(LONG);
  t.equal(stage.proposed.length, 0, 'the leader hears both');
  t.match(stage.membership.noteOn(3), /is still responding/);
  stage.fallsSilent(identity(3));
  stage.speaks(identity(2), { hears: [identity(3)] });
  stage.run(LONG);
  t.equal(stage.proposed.length, 0, 'another replica hears it');
  stage.speaks(identity(2), { hears: [] });
  stage.run(2 * ELECTION_TICKS - 2);
  t.equal(stage.proposed.length, 0, 'it may only just have gone');
  stage.run(2 * REPORT_TICKS);
  t.strictSame(stage.proposedMembers, ['1v', '2v', "3v'"]);
  t.end();
});

test('a new leader, an unestablished leader and a leader with --readmit manual do not readmit automatically', (t) => {
  const fresh = new Stage(configurationOf([1, 2, 3]));
  fresh.fallsSilent(identity(3));
  fresh.speaks(identity(3, 1));
  fresh.run(2 * ELECTION_TICKS - 2);
  t.equal(fresh.proposed.length, 0, 'it has not heard yet of all that answers');
  fresh.isEstablished = false;
  fresh.run(LONG);
  t.equal(fresh.proposed.length, 0);
  const manual = new Stage(configurationOf([1, 2, 3]), 'manual');
  manual.fallsSilent(identity(3));
  manual.speaks(identity(3, 1));
  manual.run(LONG);
  t.equal(manual.proposed.length, 0);
  t.match(manual.membership.noteOn(3), /waiting for a readmission/);
  manual.ask({ type: 'readmit', replicaId: 3 });
  manual.run(REPORT_TICKS);
  t.strictSame(manual.proposedMembers, ['1v', '2v', "3v'"]);
  manual.carryOut();
  t.match(manual.report.members[2], { incarnation: incarnation(3, 1), role: 'voter' });
  t.end();
});

test('a request for the members is retried while the leader is not established', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.isEstablished = false;
  const pending = stage.ask(null);
  t.equal(stage.retried[0], pending);
  t.end();
});

test('of two processes that both claim to be the member that lost its disk, neither is admitted', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.fallsSilent(identity(3));
  stage.speaks(identity(3, 1));
  stage.speaks(identity(3, 2));
  stage.run(LONG);
  t.equal(stage.proposed.length, 0);
  t.match(stage.membership.noteOn(3), /two processes/);
  t.end();
});

test('a replica is added as a learner, and once caught up is promoted and replaces its predecessor in one step', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.run(LONG);
  stage.ask({ type: 'add', replicaId: 6, promote: true, replaces: 3 });
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { type: 'error', code: 'KVD_MEMBERS_REFUSED', message: /not connected/ });
  stage.neighbours.onConnected(identity(6), addressOf(6), 1);
  const asked = stage.ask({ type: 'add', replicaId: 6, promote: true, replaces: 3 });
  stage.run(LONG);
  t.notOk(asked.answered, 'whether it keeps a state it has not said yet');
  t.equal(stage.proposed.length, 0);
  stage.speaks(identity(6), { durable: 3 });
  stage.run(REPORT_TICKS);
  t.strictSame(stage.proposedMembers, ['1v', '2v', '3v', '6l']);
  stage.carryOut();
  t.match(stage.report, { message: 'chosen', members: [{}, {}, {}, { promoteTo: 'voter', replaces: 3 }] });
  stage.run(LONG);
  t.equal(stage.proposed.length, 1, 'it is behind');
  stage.speaks(identity(6));
  stage.run(LONG);
  t.strictSame(stage.proposedMembers, ['1v', '2v', '6v']);
  stage.carryOut();
  stage.run(REPORT_TICKS);
  t.match(stage.sent.filter(({ message }) => message.type === 'dismissed').at(-1), {
    to: 3,
    message: { incarnation: incarnation(3), slot: stage.latest.slot },
  });
  t.end();
});

test('a pending replacement for a manually removed member does not replace a later member with the same id', (t) => {
  const initialConfiguration = configurationOf([1, 2, 3]);
  const waiting: Member = {
    ...identity(6),
    address: addressOf(6),
    role: 'learner',
    promoteTo: 'voter',
    replaces: 3,
  };
  const stage = new Stage({ ...initialConfiguration, members: [...initialConfiguration.members, waiting] });
  stage.speaks(identity(6), { durable: 3 });
  stage.run(LONG);
  stage.ask({ type: 'remove', replicaId: 3 });
  stage.run(REPORT_TICKS);
  t.strictSame(stage.proposedMembers, ['1v', '2v', '6l']);
  t.match(stage.proposed.at(-1)?.members.at(-1), { promoteTo: 'voter', replaces: undefined });
  t.end();
});

test('a removed replica is dismissed only when the change is complete', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3, 4]));
  stage.run(LONG);
  stage.ask({ type: 'remove', replicaId: 4 });
  stage.run(REPORT_TICKS);
  const dismissals = (): number => stage.sent.filter(({ message }) => message.type === 'dismissed').length;
  const slot = stage.chosenThrough + 1;
  stage.latest = { slot, configuration: stage.proposed.at(-1) as Configuration };
  stage.chosenThrough = slot + ALPHA - 1;
  for (const id of [2, 3]) stage.speaks(identity(id), { durable: slot + ALPHA - 2 });
  stage.membership.onApplied(slot);
  stage.run(LONG);
  t.notOk(stage.membership.isDone, 'only the leader has all of it on disk');
  t.equal(dismissals(), 0);
  stage.ask({ type: 'remove', replicaId: 3 });
  stage.run(LONG);
  t.equal(stage.proposed.length, 1, 'nor does anything else happen');
  stage.speaks(identity(2));
  stage.run(REPORT_TICKS);
  t.ok(stage.membership.isDone);
  t.ok(dismissals() > 0);
  t.equal(stage.proposed.length, 2, 'now the next one');
  stage.ask(null);
  t.same(stage.report.waiting, [], 'nobody is advised to add it again');
  t.end();
});

test('a change that would leave no quorum is refused but can be forced; an impossible one cannot', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.run(LONG);
  stage.fallsSilent(identity(3));
  stage.run(LONG);
  stage.ask({ type: 'remove', replicaId: 2 }, { plan: true });
  t.match(stage.report.steps, [{ refused: /no quorum: 1 of 2/, forceable: true, after: { crashesNow: -1 } }]);
  t.match(stage.report.steps[0]?.warnings, ['replica 3 cannot be reached']);
  stage.ask({ type: 'remove', replicaId: 2 });
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED', message: /it can be forced/ });
  t.equal(stage.proposed.length, 0);
  stage.ask({ type: 'accept-quorum', size: 4 }, { force: true });
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED', message: /needs as many voters/ });
  stage.ask({ type: 'remove', replicaId: 2 }, { force: true });
  stage.run(REPORT_TICKS);
  t.strictSame(stage.proposedMembers, ['1v', '3v']);
  t.end();
});

test('a change is not done while more disks may be lost than have the earlier writes', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.run(LONG);
  stage.ask({ type: 'accept-quorum', size: 3 }, { force: true });
  stage.run(REPORT_TICKS);
  stage.speaks(identity(3), { durable: stage.chosenThrough - 1 });
  stage.carryOut();
  stage.ask(null);
  t.equal(stage.report.done, false, 'two disks may now be lost, and only two have the last write');
  stage.speaks(identity(3));
  stage.run(2 * REPORT_TICKS);
  stage.ask(null);
  t.match(stage.report, { done: true, tolerance: { lostDisks: 2 } });
  t.end();
});

test('a replica whose log rejects writes does not count as a vote, although it is connected and reports', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.speaks(identity(3), { slowMs: null });
  stage.run(LONG);
  stage.ask(null);
  t.match(stage.report.tolerance, { reachable: 2, crashesNow: 0 });
  t.match(stage.report.members[2], { reachable: true, slowMs: null, note: /its log is not writable/ });
  for (const plan of [true, false]) stage.ask({ type: 'remove', replicaId: 2 }, { plan });
  t.match(stage.report.steps, [{ refused: /no quorum: 1 of 2/, forceable: true }]);
  t.match(stage.report.steps[0]?.warnings, ['replica 3 cannot vote: its log is not writable']);
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED', message: /would leave no quorum/ });
  stage.ask({ type: 'accept-quorum', size: 3 });
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED' }, 'nor may all three have to accept');
  stage.ask({ type: 'move-leader', replicaId: 3 });
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED' });
  t.equal(stage.membership.progress.successor, 2);
  t.equal(stage.proposed.length, 0);
  stage.ask({ type: 'remove', replicaId: 3 });
  stage.run(REPORT_TICKS);
  t.strictSame(stage.proposedMembers, ['1v', '2v'], 'it may itself be removed');
  stage.isDiskFull = true;
  stage.ask(null);
  t.match(
    stage.report.tolerance,
    { reachable: 1, crashesNow: -1 },
    'nor does a leader with a full disk count',
  );
  stage.run(2 * REPORT_TICKS);
  t.match(stage.sent.filter(({ message }) => message.type === 'report').at(-1), {
    message: { slowMs: null },
  });
  t.end();
});

test('a new leader waits for reports before it rejects a change for lack of a quorum', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3, 4]));
  for (const id of [2, 3, 4]) stage.fallsSilent(identity(id));
  stage.ask({ type: 'remove', replicaId: 4 });
  stage.run(REPORT_TICKS);
  t.equal(stage.proposed.length, 0);
  for (const id of [2, 3]) stage.speaks(identity(id));
  stage.run(2 * REPORT_TICKS);
  t.strictSame(stage.proposedMembers, ['1v', '2v', '3v']);
  t.end();
});

test('a change that is already in effect is a no-op, and a superseded change is retried', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3], { 3: 'learner' }));
  stage.run(LONG);
  for (const change of [
    { type: 'remove', replicaId: 9 },
    { type: 'demote', replicaId: 3 },
    { type: 'promote', replicaId: 2 },
    { type: 'accept-quorum', size: 0 },
    { type: 'move-leader', replicaId: 1 },
  ] as const) {
    stage.ask(change);
    stage.run(REPORT_TICKS);
    t.match(stage.report.message, /already|not a member/, change.type);
  }
  t.equal(stage.proposed.length, 0);
  stage.ask({ type: 'accept-quorum', size: 2 });
  stage.run(REPORT_TICKS);
  stage.chosenThrough += 1;
  stage.membership.onApplied(stage.chosenThrough);
  t.match(stage.answer, { code: 'KVD_OUTCOME_UNKNOWN' }, 'here: given back to the router');
  t.end();
});

test('a learner without a state can only become a witness', (t) => {
  const initialConfiguration = configurationOf([1, 2, 6], { 6: 'learner' });
  const wish = {
    ...initialConfiguration,
    members: initialConfiguration.members.map((m) =>
      m.replicaId === 6 ? { ...m, promoteTo: 'witness' as const } : m,
    ),
  };
  const stage = new Stage(wish);
  stage.speaks(identity(6), { witness: true, durable: 1 });
  stage.run(LONG);
  stage.ask({ type: 'demote', replicaId: 6 });
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED', message: /only be removed/ });
  const plain = new Stage(initialConfiguration);
  plain.speaks(identity(6), { witness: true, durable: 1 });
  plain.run(LONG);
  plain.ask({ type: 'promote', replicaId: 6 });
  plain.run(REPORT_TICKS);
  t.equal(plain.proposed[0]?.members[2]?.promoteTo, 'witness', 'whatever it was asked to be');
  t.end();
});

test('a change that only needs time waits, and reports the reason when it times out', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]), 'manual');
  stage.fallsSilent(identity(3));
  stage.speaks(identity(3, 1), { durable: 5 });
  stage.run(LONG);
  const asked = stage.ask({ type: 'readmit', replicaId: 3 });
  stage.run(LONG);
  t.notOk(asked.answered);
  asked.expire();
  t.match(stage.answer, { code: 'KVD_UNAVAILABLE', message: /is catching up.*nothing was done/ });
  stage.ask({ type: 'readmit', replicaId: 3 });
  stage.speaks(identity(3, 1));
  stage.run(LONG);
  t.strictSame(stage.proposedMembers, ['1v', '2v', "3v'"]);
  t.end();
});

test('leadership is transferred to a voter that has caught up', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3], { 3: 'learner' }));
  stage.run(LONG);
  stage.ask({ type: 'move-leader', replicaId: 3 });
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED', message: /3 is a learner/ });
  stage.ask({ type: 'move-leader', replicaId: 9 });
  stage.run(REPORT_TICKS);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED', message: /9 is not a member/ });
  stage.ask({ type: 'move-leader', replicaId: 2 });
  stage.run(REPORT_TICKS);
  t.strictSame(stage.handedTo, [2]);
  const behind = new Stage(configurationOf([1, 2, 3]));
  behind.speaks(identity(2), { durable: 1 });
  behind.run(LONG);
  behind.ask({ type: 'move-leader', replicaId: 2 });
  behind.run(REPORT_TICKS);
  t.strictSame([behind.handedTo, behind.answer], [[], undefined], 'it is waited for');
  behind.speaks(identity(2), { durable: behind.chosenThrough });
  behind.run(REPORT_TICKS);
  t.strictSame(behind.handedTo, [2]);
  const stuck = new Stage(configurationOf([1, 2, 3]));
  stuck.speaks(identity(2), { durable: 0 });
  stuck.run(LONG);
  stuck.ask({ type: 'move-leader', replicaId: 2 });
  stuck.run(900);
  t.match(
    stuck.answer,
    { code: 'KVD_MEMBERS_REFUSED', message: /has no data yet/ },
    'before the time is over',
  );
  const any = new Stage(configurationOf([1, 2, 3, 4, 5], { 5: 'learner' }));
  any.speaks(identity(2), { durable: 0 });
  any.speaks(identity(3), { durable: 40 });
  any.run(LONG);
  any.fallsSilent(identity(4));
  any.run(LONG);
  any.ask({ type: 'move-leader', replicaId: 0 });
  any.run(REPORT_TICKS);
  t.strictSame(any.handedTo, [3], 'to a connected voter, and not to one that waits for a state');
  const busy = new Stage(configurationOf([1, 2, 3]));
  busy.run(LONG);
  busy.fallsSilent(identity(3));
  busy.run(LONG);
  busy.speaks(identity(3, 1));
  busy.ask({ type: 'move-leader', replicaId: 2 });
  busy.run(REPORT_TICKS);
  t.strictSame([busy.handedTo, busy.proposed.length], [[2], 0], 'and proposes nothing more');
  t.end();
});

/** Replica 1 has stepped down for a `move-leader` to `replicaId`, and no next leader is known yet. */
function handingOver(
  replicaId: ReplicaId,
  stage = new Stage(configurationOf([1, 2, 3])),
): [Stage, PendingRequest] {
  stage.leader = 1;
  stage.isEstablished = true;
  const pending = stage.run(LONG).ask({ type: 'move-leader', replicaId });
  stage.run(REPORT_TICKS);
  stage.leader = stage.isEstablished ? 1 : 0;
  return [stage.run(ELECTION_TICKS), pending];
}

test('a leadership transfer request gets its response once the successor leads', (t) => {
  const [stage] = handingOver(2);
  t.strictSame([stage.handedTo, stage.answer], [[2], undefined]);
  stage.leader = 2;
  t.match(stage.run(1).report, {
    leader: 2,
    members: [{ leader: false }, { leader: true }, { leader: false }],
  });

  const [any] = handingOver(0);
  any.leader = 3;
  t.strictSame(
    [any.handedTo, any.run(1).report.leader],
    [[2], 3],
    'without a name, any other leader will do',
  );

  const [silent, pending] = handingOver(2);
  pending.expire();
  t.match(silent.answer, { code: 'KVD_OUTCOME_UNKNOWN' }, 'the successor may yet take over');
  t.end();
});

test('a leadership transfer that ends at the wrong leader is retried a limited number of times', (t) => {
  // The fixture responds with KVD_UNAVAILABLE to a request that would be retried.
  const RETRIED = { code: 'KVD_UNAVAILABLE', message: /replica 2 did not take over/ };
  const [stage] = handingOver(2);
  stage.leader = 3;
  t.match(stage.run(1).answer, RETRIED);
  handingOver(0, stage);
  stage.leader = 1;
  stage.isEstablished = true;
  t.match(stage.run(1).answers, [RETRIED, RETRIED], 'also when the old leader is elected again');

  handingOver(2, stage);
  t.match(stage.answer, { code: 'KVD_MEMBERS_REFUSED', message: /replica 2 was asked 2 times/ });
  t.strictSame(stage.handedTo, [2, 2], 'the leader stays');
  handingOver(2, stage.run(25 * ELECTION_TICKS));
  t.strictSame(stage.handedTo, [2, 2, 2], 'later it tries again');
  t.end();
});

test('W1: heldThrough is the slot that every data voter has, and never decreases', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3], { 3: 'witness' }));
  stage.speaks(identity(3), { durable: 5, witness: true });
  stage.speaks(identity(2), { durable: 60 });
  stage.run(REPORT_TICKS);
  t.equal(stage.membership.heldThrough, 60, 'the witness does not count');
  stage.fallsSilent(identity(2));
  stage.run(LONG);
  t.equal(stage.membership.heldThrough, 60, 'a replica that is away keeps what is on its disk');
  const lost = new Stage(configurationOf([1, 2, 3], { 3: 'witness' }));
  lost.fallsSilent(identity(2));
  lost.speaks(identity(2, 1));
  lost.run(REPORT_TICKS);
  t.equal(lost.membership.heldThrough, 0, 'another incarnation is not the one that is named');
  t.end();
});

test('W3: with a witness, no change is proposed until all data voters have the slots that it may have truncated', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.speaks(identity(3), { durable: 90 });
  stage.run(LONG);
  stage.speaks(identity(6), { witness: true });
  stage.run(REPORT_TICKS);
  stage.ask({ type: 'add', replicaId: 6, promote: true, replaces: 0 });
  stage.run(LONG);
  t.equal(stage.proposed.length, 0, 'replica 3 is behind');
  stage.speaks(identity(3), { durable: 96 });
  stage.run(1);
  stage.fallsSilent(identity(3));
  stage.connects(identity(3));
  stage.run(2 * REPORT_TICKS);
  t.equal(stage.proposed.length, 0, 'reports from before a restart of replica 3 do not count');
  stage.speaks(identity(3), { durable: 96 });
  stage.run(LONG);
  t.strictSame(stage.proposedMembers, ['1v', '2v', '3v', '6l'], 'alpha / 2 slots do not matter');
  t.equal(stage.proposed[0]?.members[3]?.promoteTo, 'witness', 'because its directory was formatted as one');
  t.end();
});

test('an untrusted state does not count as durable for slots that were truncated from the log', (t) => {
  const durable = (trouble: string, inState: Slot, truncatedThrough: Slot): Slot =>
    durableThrough(trouble === '', { durableThrough: inState }, { truncatedThrough, chosenThrough: 100 });
  t.equal(durable('', 90, 50), 100, 'state and log together');
  t.equal(durable('', 0, 0), 100, 'the log alone');
  t.equal(durable('', 0, 50), 0, 'a state that was dropped');
  t.equal(durable('a record is damaged', 100, 50), 0, 'though it says that it is on disk');
  t.equal(durable('a record is damaged', 100, 0), 100, 'the log has it all');
  t.end();
});

test('a replica that was never in any configuration is not dismissed', (t) => {
  const stage = new Stage(configurationOf([2, 3]));
  const joiner = new MembershipManager(stage.host('auto', 1, identity(9)));
  joiner.tick();
  joiner.onDismissed({ type: 'dismissed', slot: 5, incarnation: incarnation(9) });
  t.strictSame(stage.dismissed, [], 'it waits to be added');
  stage.membership.onDismissed({ type: 'dismissed', slot: 5, incarnation: incarnation(1, 4) });
  t.strictSame(stage.dismissed, [], 'it was meant for a lost directory');
  stage.membership.onDismissed({ type: 'dismissed', slot: 5, incarnation: incarnation(1) });
  t.strictSame(stage.dismissed, [5]);
  t.end();
});

test('a change is not reported as done if another value was chosen in its slot', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.run(LONG);
  stage.ask({ type: 'demote', replicaId: 3 }, { force: true });
  stage.run(REPORT_TICKS);
  t.same(stage.proposedMembers, ['1v', '2v', '3l']);
  // Another leader was elected meanwhile, and its change got the same slot.
  const slot = stage.chosenThrough + 1;
  stage.latest = { slot, configuration: { ...stage.latest.configuration, replaces: 1, acceptQuorum: 2 } };
  stage.chosenThrough = slot;
  stage.membership.onApplied(slot);
  t.match(stage.answer, { type: 'error', code: 'KVD_OUTCOME_UNKNOWN' });
  t.end();
});

test('S5: a newly connected replica gets a report immediately, whichever replica leads', async (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.leader = 2;
  stage.isEstablished = false;
  const told = (): ReplicaId[] =>
    stage.sent.splice(0).flatMap(({ to, message }) => (message.type === 'report' ? [to] : []));
  for (let tick = 0; tick < 2 * ELECTION_TICKS; tick += 1) stage.membership.tick();
  told();
  for (let tick = 0; tick <= REPORT_TICKS; tick += 1) stage.membership.tick();
  t.same(told(), [2], 'usually the leader alone');
  stage.neighbours.onConnected(identity(3, 1), addressOf(3), 1);
  stage.membership.onConnected(identity(3, 1));
  stage.membership.tick();
  t.same(
    told().sort((a, b) => a - b),
    [2, 3],
  );
});

test('S5: a replica periodically reports its write number to all peers, but only when it has changed', async (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.leader = 2;
  stage.isEstablished = false;
  const told = (): ReplicaId[] => {
    stage.sent = [];
    for (let tick = 0; tick < LONG; tick += 1) stage.membership.tick();
    return stage.sent.flatMap(({ to, message }) => (message.type === 'report' ? [to] : []));
  };
  told();
  t.notOk(told().includes(3), 'nothing is new');
  stage.writeNumber += 1;
  const toOther = told().filter((id) => id === 3);
  t.equal(toOther.length, 1);
});

test('the cluster version is raised once every configured member supports it', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]), 'auto', 14);
  const reconnects = (id: ReplicaId, level: number): void => {
    stage.neighbours.onDisconnected(identity(id));
    stage.connects(identity(id), level);
  };
  stage.run(LONG);
  reconnects(2, 14);
  stage.run(LONG);
  t.same(stage.proposed, [], 'replica 3 is of an older version');
  stage.neighbours.onDisconnected(identity(3));
  stage.run(LONG);
  t.same(stage.proposed, [], 'replica 3 is away, and may come back as it was');
  stage.connects(identity(3), 15);
  stage.run(REPORT_TICKS);
  t.match(stage.proposed, [{ level: 14, replaces: 1, members: stage.latest.configuration.members }]);
  t.end();
});

test('the minimum cluster version waits for no member, and comes before a requested change', (t) => {
  const stage = new Stage({ ...configurationOf([1, 2, 3]), level: 4 }, 'auto', 14);
  stage.neighbours.onDisconnected(identity(3));
  stage.ask({ type: 'remove', replicaId: 3 });
  stage.run(LONG);
  t.match(stage.proposed[0], { level: CLUSTER_VERSION_MIN, members: { length: 3 } });
  t.end();
});

test('a membership change preserves the cluster version', (t) => {
  const stage = new Stage(configurationOf([1, 2, 3]));
  stage.ask({ type: 'remove', replicaId: 3 });
  stage.run(LONG);
  t.match(stage.proposed, [{ level: CLUSTER_VERSION_MIN, members: [{ replicaId: 1 }, { replicaId: 2 }] }]);
  t.end();
});
