/**
 * The simulator's invariant checker for the Paxos protocol. It observes every durable write, every message sent and
 * every slot applied, across all replicas. It counts votes independently, and must never consult the code under test
 * about what is chosen. It checks that no ballot is used twice, and these safety rules of PROTOCOL.md:
 * - S1: a promise or vote is on disk before it is sent.
 * - S2: the promised ballot never decreases.
 * - S4: there is one value for each slot and ballot.
 * - S5: nothing is treated as chosen unless a quorum of the slot's voters, counted by incarnation, has it on disk.
 * - S9: the log is truncated only behind the state (the applied key-value data) that is on disk.
 * - S11: no vote is cast before the slot's voters can be known.
 *
 * A directory is one replica's data directory (directory-record.ts), and its incarnation is an id that changes when the
 * disk is lost. A configuration is a set of members. It is chosen in the log, and takes effect `alpha` slots later.
 * Slot 1 holds the initial configuration. A failed check throws `safety(rule, message)`.
 *
 * A field named `…Through` is the last slot of a prefix of the log: `chosenThrough` is like Raft's commit index. A
 * directory's `reportedBallot` is the highest ballot that it has sent in a promise or a vote.
 */
import { clusterVersionOf } from '@kvd/paxos';
import { isBelowMinimum } from '@kvd/protocol';
import type {
  Ballot,
  Configuration,
  ConfigurationAt,
  Identity,
  Incarnation,
  Persist,
  RecoveredLog,
  ReplicaId,
  Slot,
  Value,
} from '@kvd/paxos';
import { truncationOf } from '@kvd/paxos';
import { encodeConfigurations, type PeerMessage } from '@kvd/log-core';
import { crc32 } from 'node:zlib';
import { safety } from './violation.js';
import { isLowerBallot, higherBallot, ballotKey, showBallot } from './ballots.js';
import { ConfigurationChain, isAcceptedBy, quorumsOf, votingMembers } from './configurations.js';
import { type DirectoryRecord, DirectoryRecords } from './directory-record.js';
import { MembershipChecker } from './membership.js';

export interface Proposal {
  readonly ballot: Ballot;
  readonly hash: string;
  readonly voters: Set<Incarnation>;
}

/** The parts of a loaded state that are checked. */
export interface LoadedStateSummary {
  readonly durableThrough: Slot;
  readonly appliedThrough: Slot;
  /** Null for a witness, whose log holds the configurations. */
  readonly configurations: readonly ConfigurationAt[] | null;
}

export class ProtocolChecker {
  /** Slots that a quorum has on disk, with the hash of the value. */
  readonly chosen = new Map<Slot, string>();
  readonly chain = new ConfigurationChain();
  readonly directories = new DirectoryRecords();
  readonly members: MembershipChecker;
  /** Set by a run that breaks the assumptions of Paxos on purpose. Nothing is checked from then on. */
  isSuspended = false;
  /** All proposals, by slot and by ballot. */
  private readonly proposals = new Map<Slot, Map<string, Proposal>>();
  /** Every proposed configuration, by the hash of its value. */
  private readonly configurations = new Map<string, Configuration>();
  /** For each ballot that was sent in a prepare, the process that sent it. */
  private readonly prepareSenders = new Map<string, string>();

  /** `witnesses` are the replicas that vote but keep no state. */
  constructor(witnesses: readonly ReplicaId[] = []) {
    this.members = new MembershipChecker(this, witnesses);
  }

  get isBootstrapped(): boolean {
    return this.chain.initial !== null;
  }

  /** True when the directory has recorded on disk that slot 1 is chosen. */
  knowsBootstrap(identity: Identity): boolean {
    return this.directories.recordOf(identity).chosenThrough > 0;
  }

  proposalsIn(slot: Slot): Iterable<Proposal> {
    return this.proposals.get(slot)?.values() ?? [];
  }

  /**
   * Configurations that are on some disk in a slot where nothing is chosen yet. Each of them may still be
   * chosen.
   */
  *configurationsProposed(): Iterable<Configuration> {
    const { chosenThrough, alpha } = this.chain;
    for (let slot = chosenThrough + 1; slot <= chosenThrough + alpha; slot++) {
      for (const { hash } of this.proposalsIn(slot)) {
        const configuration = this.configurations.get(hash);
        if (configuration !== undefined) yield configuration;
      }
    }
  }

  /** Called when a directory is opened. Everything that it promised and reported to peers must still be on disk. */
  onOpened({
    identity,
    promised,
    chosenThrough,
    truncatedThrough,
    configurations,
    older,
  }: RecoveredLog): void {
    if (this.isSuspended) return;
    const directory = this.directories.recordOf(identity);
    if (directory.reportedBallot && isLowerBallot(promised, directory.reportedBallot)) {
      throw safety(
        'S2',
        `replica ${identity.replicaId} promised ${showBallot(directory.reportedBallot)} and started with ${showBallot(promised)}`,
      );
    }
    if (chosenThrough < directory.chosenThrough) {
      throw safety(
        'S1',
        `replica ${identity.replicaId} started with chosenThrough ${chosenThrough}, it was ${directory.chosenThrough}`,
      );
    }
    // A write that was reported as failed may have reached the disk all the same.
    directory.promised = promised;
    directory.truncatedThrough = Math.max(directory.truncatedThrough, truncatedThrough);
    directory.deletedThrough = older?.deletedThrough ?? truncatedThrough;
    directory.gaps = older?.gaps ?? [];
    directory.chosenAtOpening = chosenThrough;
    directory.configurations = slotsOf(configurations);
    this.directories.recordChosenThrough(identity, chosenThrough);
  }

  /** Called when the directory is replaced by an older copy, which lacks the later promises. */
  forget(identity: Identity): void {
    this.directories.forget(identity);
  }

  /**
   * Called when a log write has become durable. `loadedThrough` is the last slot of the state on disk that the replica uses.
   * `batch.truncatedThrough` is the slot through which the write truncates the log.
   */
  onWritten(identity: Identity, batch: Persist, loadedThrough: Slot): void {
    if (this.isSuspended) return;
    const directory = this.directories.recordOf(identity);
    const durableThrough = Math.max(loadedThrough, directory.unloadedSnapshot);
    if (truncationOf(batch) > durableThrough) {
      throw safety(
        'S9',
        `replica ${identity.replicaId} truncated its log through slot ${truncationOf(batch)}, but its state is on disk only through ${durableThrough}`,
      );
    }
    for (const entry of batch.entries) {
      const hash = hashOf(entry.value);
      directory.valueHashes.set(entry.slot, hash);
      // An entry that was fetched from a peer as already chosen is not a vote.
      if (entry.chosen) {
        this.assertChosenValue(identity, entry.slot, hash);
        continue;
      }
      if (directory.reportedBallot && isLowerBallot(entry.ballot, directory.reportedBallot)) {
        throw safety(
          'S2',
          `replica ${identity.replicaId} promised ${showBallot(directory.reportedBallot)} and accepted slot ${entry.slot} at ${showBallot(entry.ballot)}`,
        );
      }
      directory.accepted.set(entry.slot, entry.ballot);
      directory.promised = higherBallot(directory.promised, entry.ballot);
      this.recordVote(identity, entry.slot, entry.ballot, entry.value, hash);
    }
    if (batch.promised) {
      if (
        directory.promised &&
        isLowerBallot(batch.promised, directory.promised) &&
        !this.isPromiseRaisedBy(batch)
      ) {
        throw safety(
          'S2',
          `replica ${identity.replicaId} wrote the promise ${showBallot(batch.promised)} over ${showBallot(directory.promised)}`,
        );
      }
      directory.promised = higherBallot(directory.promised, batch.promised);
    }
    const truncatedBefore = directory.truncatedThrough;
    directory.chosenThrough = Math.max(directory.chosenThrough, batch.chosenThrough ?? 0);
    directory.truncatedThrough = Math.max(truncatedBefore, truncationOf(batch));
    directory.deletedThrough = Math.max(directory.deletedThrough, batch.truncatedThrough ?? 0);
    if (batch.gaps) directory.gaps = [...directory.gaps, ...batch.gaps];
    directory.stateThrough = durableThrough;
    this.assertChosen(directory);
    if (batch.configurations) directory.configurations = slotsOf(batch.configurations);
    const { truncatedThrough, chosenThrough, configurations } = directory;
    this.assertHoldsConfigurations('log', identity, truncatedThrough, chosenThrough, configurations);
    directory.heldThrough = Math.max(directory.heldThrough, this.members.knownThrough(identity));
    if (directory.truncatedThrough > truncatedBefore)
      this.members.onTruncated(directory, batch.installedThrough ?? 0);
  }

  /** Called when a replica stops treating the slots through this one as votes. A quorum must have had them as chosen. */
  onHistory({ replicaId }: Identity, slot: Slot): void {
    const { chain, directories } = this;
    // The votes for a later slot prove that. (S11)
    if (this.isSuspended || slot <= Math.max(0, chain.chosenThrough - chain.alpha)) return;
    const isHeld = chain.governingFrom(slot).some(({ configuration }) => {
      const holders = votingMembers(configuration).filter((member) => directories.hasHad(member, slot));
      return holders.length >= quorumsOf(configuration).accept;
    });
    if (!isHeld)
      throw safety(
        'L9',
        `replica ${replicaId} treats slot ${slot} as history, but no quorum has it as chosen`,
      );
  }

  /** Called when a state is read from disk, dropped, or installed from a snapshot. */
  onLoaded(identity: Identity, { durableThrough, appliedThrough, configurations }: LoadedStateSummary): void {
    if (this.isSuspended) return;
    const directory = this.directories.recordOf(identity);
    directory.stateThrough = durableThrough;
    directory.unloadedSnapshot = 0;
    if (configurations === null) return;
    this.assertHoldsConfigurations(
      'state',
      identity,
      appliedThrough,
      appliedThrough,
      slotsOf(configurations),
    );
  }

  /** Called when a replica installs a snapshot. The log must still contain every entry after it. */
  onInstalled(identity: Identity, slot: Slot): void {
    if (this.isSuspended) return;
    const directory = this.directories.recordOf(identity);
    const { truncatedThrough, stateThrough } = directory;
    if (slot > stateThrough) directory.unloadedSnapshot = slot;
    if (slot < truncatedThrough)
      throw safety(
        'S9',
        `replica ${identity.replicaId} installed a snapshot of slot ${slot}, but its log is truncated through ${truncatedThrough}`,
      );
  }

  /**
   * Called when a replica sends a message. `processNumber` is the number of the sending process; no two processes may
   * use the same ballot.
   */
  onSent(identity: Identity, processNumber: number, message: PeerMessage): void {
    if (this.isSuspended) return;
    const directory = this.directories.recordOf(identity);
    const who = `replica ${identity.replicaId}`;
    switch (message.type) {
      case 'promise':
        this.assertPromised(directory, message.ballot, 'promises');
        if (message.chosenThrough < directory.chosenAtOpening)
          throw safety(
            'L9',
            `${who} reports slot ${message.chosenThrough + 1} as empty, although it has it as chosen`,
          );
        directory.reportedBallot = higherBallot(directory.reportedBallot, message.ballot);
        return;
      case 'accepted':
        this.assertPromised(directory, message.ballot, 'accepted');
        for (const slot of message.slots) {
          // If a snapshot has since covered the slot, the chosen value is known, and any vote agrees with it.
          if (slot <= directory.chosenThrough) continue;
          const acceptedBallot = directory.accepted.get(slot);
          if (acceptedBallot === undefined || isLowerBallot(acceptedBallot, message.ballot))
            throw safety(
              'S1',
              `${who} reported accepting slot ${slot} at ${showBallot(message.ballot)}, but that is not on its disk`,
            );
        }
        directory.reportedBallot = higherBallot(directory.reportedBallot, message.ballot);
        return;
      // A probe is Raft's pre-vote.
      case 'probe':
        this.members.assertMayCampaign(identity, 'probes');
        return;
      case 'prepare':
        this.members.assertMayCampaign(identity, 'prepares');
        this.assertPromised(directory, message.ballot, 'prepares');
        this.assertBallotUnused(identity, processNumber, message.ballot);
        return;
      default:
    }
  }

  /** Called when a replica applies a slot. */
  onApplied(identity: Identity, slot: Slot, value: Value): void {
    if (this.isSuspended) return;
    if (value.type === 'configuration') this.members.onConfigurationApplied(identity, value.configuration);
    const hash = hashOf(value);
    const chosen = this.chosen.get(slot);
    if (chosen === undefined)
      throw safety(
        'quorum',
        `replica ${identity.replicaId} applied slot ${slot}, which no quorum has on disk`,
      );
    if (chosen !== hash)
      throw safety(
        'agreement',
        `replica ${identity.replicaId} applied ${hash} in slot ${slot}, but ${chosen} was chosen`,
      );
  }

  /** Checks that a quorum has on disk what this directory records as chosen. */
  private assertChosen({ identity, chosenThrough }: DirectoryRecord): void {
    if (chosenThrough > this.chain.chosenThrough)
      throw safety(
        'quorum',
        `replica ${identity.replicaId} has on disk that slots through ${chosenThrough} are chosen; no quorum has slot ${this.chain.chosenThrough + 1}`,
      );
    this.directories.recordChosenThrough(identity, chosenThrough);
  }

  /**
   * S9: a state, and a truncated log, must hold every configuration that the slots after `baseSlot` may need.
   * @param holder 'log' or 'state', for the failure message
   * @param baseSlot the slot through which the log is truncated, or the state is applied
   * @param chosenThrough the last slot that the replica knows to be chosen. Configurations after it are not required.
   * @param heldSlots the slots of the configurations that the log or state holds
   */
  private assertHoldsConfigurations(
    holder: string,
    { replicaId }: Identity,
    baseSlot: Slot,
    chosenThrough: Slot,
    heldSlots: ReadonlySet<Slot>,
  ): void {
    for (const { slot } of this.chain.governingFrom(baseSlot + 1, chosenThrough)) {
      if (heldSlots.has(slot)) continue;
      throw safety(
        'S9',
        `the ${holder} of replica ${replicaId} goes back to slot ${baseSlot}, but lacks the configuration of slot ${slot}`,
      );
    }
  }

  private assertChosenValue({ replicaId }: Identity, slot: Slot, hash: string): void {
    const chosenHash = this.chosen.get(slot);
    if (chosenHash !== hash)
      throw safety(
        'agreement',
        `replica ${replicaId} has ${hash} on disk as chosen in slot ${slot}, but ${chosenHash ?? 'nothing'} was chosen`,
      );
  }

  private recordVote(identity: Identity, slot: Slot, ballot: Ballot, value: Value, hash: string): void {
    let byBallot = this.proposals.get(slot);
    if (byBallot === undefined) this.proposals.set(slot, (byBallot = new Map()));
    const ballotId = ballotKey(ballot);
    let proposal = byBallot.get(ballotId);
    if (proposal === undefined) byBallot.set(ballotId, (proposal = { ballot, hash, voters: new Set() }));
    if (proposal.hash !== hash)
      throw safety(
        'S4',
        `slot ${slot} has two values at ballot ${showBallot(ballot)}: ${proposal.hash} and ${hash}`,
      );
    proposal.voters.add(identity.incarnation);
    if (value.type === 'configuration') this.configurations.set(hash, value.configuration);
    const configuration = this.configurationFor(slot, value, identity);
    if (value.type === 'batch' && isBelowMinimum(clusterVersionOf(configuration)))
      throw safety('level', `slot ${slot} has commands, although the cluster is below the minimum version`);
    if (!isAcceptedBy(configuration, proposal.voters)) return;
    const chosen = this.chosen.get(slot);
    if (chosen !== undefined && chosen !== hash)
      throw safety(
        'agreement',
        `slot ${slot}: ${chosen} was chosen, and now ${hash} at ballot ${showBallot(ballot)}`,
      );
    this.chosen.set(slot, hash);
    this.extendChain();
  }

  /** The configuration whose members vote on the slot. Slot 1 is voted on by the members that it names. */
  private configurationFor(slot: Slot, value: Value, { replicaId }: Identity): Configuration {
    const { chain } = this;
    const proposed = value.type === 'configuration' ? value.configuration : null;
    const configuration = slot === 1 ? (chain.initial ?? proposed) : chain.governing(slot);
    if (configuration === null)
      throw safety(
        'S11',
        `replica ${replicaId} accepted slot ${slot} before slot ${chain.chosenThrough + 1} was chosen, when its voters cannot be known`,
      );
    return configuration;
  }

  /** Extends the chain of configurations over the slots that are now chosen without a gap. */
  private extendChain(): void {
    const { chain, chosen } = this;
    for (
      let hash = chosen.get(chain.chosenThrough + 1);
      hash !== undefined;
      hash = chosen.get(chain.chosenThrough + 1)
    ) {
      if (chain.recordChosen(chain.chosenThrough + 1, this.configurations.get(hash)))
        this.members.onConfigurationChosen();
    }
  }

  private assertPromised({ promised, identity }: DirectoryRecord, ballot: Ballot, verb: string): void {
    if (promised === null || isLowerBallot(promised, ballot))
      throw safety(
        'S1',
        `replica ${identity.replicaId} ${verb} ${showBallot(ballot)}, but its disk holds ${promised ? showBallot(promised) : 'nothing'}`,
      );
  }

  private assertBallotUnused(identity: Identity, processNumber: number, ballot: Ballot): void {
    const ballotId = ballotKey(ballot);
    const sender = `${identity.incarnation}/${processNumber}`;
    const previousSender = this.prepareSenders.get(ballotId);
    if (previousSender !== undefined && previousSender !== sender)
      throw safety(
        'ballot',
        `replica ${identity.replicaId} prepares ${showBallot(ballot)}, which was used before`,
      );
    this.prepareSenders.set(ballotId, sender);
  }

  /** True when an entry with a higher ballot in the same write has already raised the promise. */
  private isPromiseRaisedBy({ promised, entries }: Persist): boolean {
    return (
      promised !== undefined &&
      entries.some((entry) => !entry.chosen && isLowerBallot(promised, entry.ballot))
    );
  }
}

function slotsOf(configurations: readonly ConfigurationAt[]): ReadonlySet<Slot> {
  return new Set(configurations.map(({ slot }) => slot));
}

/** A short name for a value: its kind, its length and its checksum. */
export function hashOf(value: Value): string {
  switch (value.type) {
    case 'noop':
      return 'no-op';
    case 'batch':
      return `batch ${value.bytes.length}:${crc32(value.bytes).toString(16)}`;
    case 'configuration':
      return `configuration ${crc32(encodeConfigurations([{ slot: 1, configuration: value.configuration }])).toString(16)}`;
  }
}
