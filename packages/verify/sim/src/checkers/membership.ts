/**
 * The simulator's invariant checker for membership: which replicas may campaign, whether a new voter has caught up, and
 * whether log entries are kept while they may be needed. From the contents of each disk it also determines which disk
 * losses the cluster survives, for the disk budget (faults/disk-budget.ts), which limits the disks that a run destroys.
 *
 * A configuration is a set of members, and takes effect `alpha` slots after it is chosen. An incarnation is the
 * identity of a data directory. A witness votes but stores no key-value data (no "state"); a data voter does both.
 * MEMBERSHIP.md has three rules for clusters with a witness:
 * - W1: no replica truncates log slots that a data voter lacks.
 * - W2: a lagging witness skips only slots that the data voters hold.
 * - W3: a new data voter holds every slot that a witness may have truncated.
 *
 * Three methods say how much of the log a directory has. Each returns a slot, at least as high as the one before:
 * - knownThrough(): it has the values, and has recorded that they are chosen.
 * - contentThrough(): it has the chosen values, whether or not it knows that they are chosen.
 * - heldThrough(): it has them, or had them before a fault damaged its state.
 */
import type {
  Ballot,
  Configuration,
  ConfigurationAt,
  Identity,
  Incarnation,
  Member,
  ReplicaId,
  Slot,
} from '@kvd/paxos';
import { safety } from './violation.js';
import { isLowerBallot } from './ballots.js';
import {
  type ConfigurationChain,
  dataVoters,
  hasWitness,
  quorumsOf,
  votingMembers,
} from './configurations.js';
import type { DirectoryRecord, DirectoryRecords } from './directory-record.js';

/** What this checker reads from the protocol checker (protocol.ts): the disks, the votes, and the chosen values. */
export interface ProtocolView {
  /** The chosen configurations, in order. */
  readonly chain: ConfigurationChain;
  /** What each data directory has on disk. A field named `…Through` is the last slot of a prefix of the log. */
  readonly directories: DirectoryRecords;
  /** Hashes of the chosen values. */
  readonly chosen: ReadonlyMap<Slot, string>;
  proposalsIn(slot: Slot): Iterable<{ readonly ballot: Ballot; readonly hash: string }>;
}

export class MembershipChecker {
  /** The slots of the membership changes known to be complete. */
  private readonly completed = new Set<Slot>();

  constructor(
    private readonly protocol: ProtocolView,
    /** Replicas whose directories keep no state. */
    private readonly witnesses: readonly ReplicaId[],
  ) {}

  /**
   * Only a replica that a configuration has named as a data voter may send probes (pre-votes) and prepares, or one that
   * has no configuration yet. (Safety rule S5 of PROTOCOL.md: votes belong to an incarnation.) `verb` is used in
   * the failure message.
   */
  assertMayCampaign(identity: Identity, verb: string): void {
    const { chain, directories } = this.protocol;
    if (chain.initial === null || directories.recordOf(identity).chosenThrough === 0) return;
    const wasVoter = chain.all.some(({ configuration }) =>
      dataVoters(configuration).some(({ incarnation }) => incarnation === identity.incarnation),
    );
    if (!wasVoter)
      throw safety(
        'S5',
        `replica ${identity.replicaId} ${verb} as ${describeIncarnation(identity)}, which was never a voter`,
      );
  }

  /** Called when a replica applies a configuration. */
  onConfigurationApplied(identity: Identity, { members }: Configuration): void {
    if (members.some(({ incarnation }) => incarnation === identity.incarnation))
      this.protocol.directories.recordOf(identity).hasAppliedOwnMembership = true;
  }

  /** Called when a configuration is chosen. Each new voter in it must have caught up. */
  onConfigurationChosen(): void {
    const { chain } = this.protocol;
    const [previous, latest] = chain.all.slice(-2);
    if (previous === undefined || latest === undefined) return;
    for (const { replicaId, role } of votingMembers(latest.configuration))
      if ((role === 'witness') !== this.witnesses.includes(replicaId))
        throw safety(
          'witness',
          `slot ${latest.slot} makes replica ${replicaId} a ${role}, which it cannot be`,
        );
    const previousVoters = new Set(
      votingMembers(previous.configuration).map(({ incarnation }) => incarnation),
    );
    for (const member of votingMembers(latest.configuration))
      if (!previousVoters.has(member.incarnation)) this.assertCaughtUp(member, latest);
    if (hasWitness(latest.configuration)) this.assertHoldsTruncatedSlots(previous, latest);
  }

  /**
   * Checks W1 after a log truncation, for the current and upcoming configurations from the first that has a witness. A
   * data replica is exempt through `installedThrough`, the slot of a snapshot that it installed. A witness is not
   * exempt: skipping slots counts as truncating them. (W2)
   */
  onTruncated({ identity, truncatedThrough }: DirectoryRecord, installedThrough: Slot): void {
    const { chain } = this.protocol;
    const currentAndUpcoming = chain.governingFrom(chain.chosenThrough + 1);
    const firstWithWitness = currentAndUpcoming.findIndex(({ configuration }) => hasWitness(configuration));
    if (firstWithWitness < 0) return;
    const isWitness = currentAndUpcoming.some(({ configuration }) => isWitnessOf(configuration, identity));
    if (!isWitness && truncatedThrough <= installedThrough) return;
    for (const { configuration } of currentAndUpcoming.slice(firstWithWitness)) {
      for (const voter of dataVoters(configuration)) {
        const heldThrough = this.heldThrough(voter);
        if (heldThrough >= truncatedThrough) continue;
        throw safety(
          'W1',
          `replica ${identity.replicaId} truncated its log through slot ${truncatedThrough}, but replica ${voter.replicaId} holds slots only through ${heldThrough}`,
        );
      }
    }
  }

  /**
   * The slot through which the replica holds every chosen value, or held it before its state was damaged. Such damage
   * is a lost disk, which the disk budget accounts for.
   */
  private heldThrough(identity: Identity): Slot {
    return Math.max(this.contentThrough(identity), this.protocol.directories.recordOf(identity).heldThrough);
  }

  /**
   * Like `knownThrough()`, but also counts following slots in which the directory has accepted the chosen value without
   * knowing that it is chosen.
   */
  contentThrough(identity: Identity): Slot {
    const { directories, chosen } = this.protocol;
    const { valueHashes } = directories.recordOf(identity);
    let through = this.knownThrough(identity);
    for (let hash = chosen.get(through + 1); hash !== undefined; hash = chosen.get(through + 1)) {
      if (valueHashes.get(through + 1) !== hash) break;
      through += 1;
    }
    return through;
  }

  /**
   * The last slot through which the directory has every chosen value and has recorded it as chosen. If the log was
   * truncated beyond the state, there is a gap, and this is the last slot of the state.
   */
  knownThrough(identity: Identity): Slot {
    const { chosenThrough, truncatedThrough, stateThrough } = this.protocol.directories.recordOf(identity);
    return stateThrough < truncatedThrough ? stateThrough : chosenThrough;
  }

  /**
   * The configurations that limit which disks may be lost: the latest one whose change is complete, and all later ones.
   * `isAlive` returns whether an incarnation's disk exists and is intact.
   */
  constrainingConfigurations(isAlive: (member: Member) => boolean): readonly ConfigurationAt[] {
    const { all } = this.protocol.chain;
    let first = all.length - 1;
    while (first > 0 && !this.isComplete(all[first] as ConfigurationAt, isAlive)) first -= 1;
    return all.slice(Math.max(0, first));
  }

  /**
   * True if the membership change is complete: a quorum of intact disks knows it (`isKnownToQuorum()`). Once a call has
   * found that, the change stays complete even if those disks are lost later. The initial configuration (`replaces` is
   * 0) is always complete.
   */
  isComplete(entry: ConfigurationAt, isAlive: (member: Member) => boolean): boolean {
    if (entry.configuration.replaces === 0 || this.completed.has(entry.slot)) return true;
    if (!this.isKnownToQuorum(entry, isAlive)) return false;
    this.completed.add(entry.slot);
    return true;
  }

  /**
   * True if a quorum of each phase has recorded as chosen every slot before the configuration takes effect. Merely
   * holding the values is not enough.
   */
  isKnownToQuorum(
    { slot, configuration }: ConfigurationAt,
    isAlive: (member: Member) => boolean = () => true,
  ): boolean {
    const lastSlotBeforeChange = slot + configuration.alpha - 1;
    const informedVoters = votingMembers(configuration).filter(
      (member) => isAlive(member) && this.knownThrough(member) >= lastSlotBeforeChange,
    );
    const { prepare, accept } = quorumsOf(configuration);
    return configuration.replaces === 0 || informedVoters.length >= Math.max(prepare, accept);
  }

  /**
   * Checks that a new voter holds everything that was known to be chosen when its directory was formatted, because the
   * disk it replaces may have voted for those values. `promotion` is the configuration that makes it a voter.
   */
  private assertCaughtUp(member: Member, promotion: ConfigurationAt): void {
    const { slot } = promotion;
    const requiredThrough = this.lastSlotRequiredOf(member, promotion);
    const heldThrough = this.heldThrough(member);
    if (heldThrough >= requiredThrough) return;
    throw safety(
      'caught-up',
      `slot ${slot} makes replica ${member.replicaId} a ${member.role} as ${describeIncarnation(member)}, which holds slots through ${heldThrough}; slots through ${requiredThrough} were chosen before it joined`,
    );
  }

  /**
   * The last slot that a new voter must hold: normally the last one known to be chosen when its directory was
   * formatted. But the leader that proposed the configuration could not have known about a slot chosen at a higher
   * ballot than its own. If there are such slots among the last 2 × alpha, the requirement ends before the earliest.
   */
  private lastSlotRequiredOf(member: Member, { slot, configuration }: ConfigurationAt): Slot {
    const configurationBallot = this.firstBallotOf(slot);
    const searchDistance = 2 * configuration.alpha;
    let requiredThrough = Math.min(this.protocol.directories.recordOf(member).chosenAtFormat, slot - 1);
    // Each such slot lowers `requiredThrough`, and so also extends the search.
    for (let earlier = requiredThrough; earlier > Math.max(0, requiredThrough - searchDistance); earlier--)
      if (this.wasChosenAtHigherBallot(earlier, configurationBallot)) requiredThrough = earlier - 1;
    return requiredThrough;
  }

  /**
   * Checks W3 for the new data voters. Members that were already data voters in a configuration with a witness are
   * exempt, because W1 has limited truncation for them. If an exempt member has since lost its state, that is a lost
   * disk, which the disk budget accounts for.
   */
  private assertHoldsTruncatedSlots(
    previous: ConfigurationAt,
    { slot, configuration }: ConfigurationAt,
  ): void {
    const { directories } = this.protocol;
    const exemptVoters = hasWitness(previous.configuration) ? dataVoters(previous.configuration) : [];
    const newVoters = dataVoters(configuration).filter(
      ({ incarnation }) => !exemptVoters.some((voter) => voter.incarnation === incarnation),
    );
    for (const witness of configuration.members.filter(({ role }) => role === 'witness')) {
      const { truncatedThrough } = directories.recordOf(witness);
      for (const voter of newVoters) {
        const heldThrough = this.heldThrough(voter);
        if (heldThrough >= truncatedThrough) continue;
        throw safety(
          'W3',
          `slot ${slot} names witness ${witness.replicaId}, truncated through slot ${truncatedThrough}, and replica ${voter.replicaId}, which holds slots through ${heldThrough}`,
        );
      }
    }
  }

  /** The lowest ballot at which the value chosen in the slot was proposed. */
  private firstBallotOf(slot: Slot): Ballot | null {
    const hash = this.protocol.chosen.get(slot);
    let first: Ballot | null = null;
    for (const proposal of this.protocol.proposalsIn(slot))
      if (proposal.hash === hash && (first === null || isLowerBallot(proposal.ballot, first)))
        first = proposal.ballot;
    return first;
  }

  private wasChosenAtHigherBallot(slot: Slot, ballot: Ballot | null): boolean {
    const first = this.firstBallotOf(slot);
    return ballot !== null && first !== null && isLowerBallot(ballot, first);
  }
}

function isWitnessOf({ members }: Configuration, { incarnation }: Identity): boolean {
  return members.some((member) => member.role === 'witness' && member.incarnation === incarnation);
}

function describeIncarnation({ incarnation }: { readonly incarnation: Incarnation }): string {
  return `incarnation ${incarnation.slice(0, 8)}`;
}
