/**
 * The decisions that safety depends on, as functions of plain values. Each Paxos role (acceptor, learner, proposer)
 * calls its rule at the one place where it acts on the decision.
 *
 * `RULES` are the correct rules, and the only ones that a replica may run with. They can be overridden individually
 * (`NodeOptions.rules`) so that a simulator can break each of them and verify that its invariant checkers detect it.
 *
 * S2, S3 and so on are the safety rules of PROTOCOL.md, and P2c is the invariant of "Paxos Made Simple". A slot is a
 * position in the log. A configuration is the list of members; it *governs* the slots in which its members vote.
 */
import { ballotAbove, compareBallots, sameBallot } from './ballot.js';
import { type ConfigurationSequence, isPhase1Quorum, memberOf, type Votes } from './configuration.js';
import type { Ballot, Configuration, Identity, SlotEntry, Slot } from './types.js';

export interface Rules {
  /**
   * The ballot of a proposer's next attempt. `highest` is the highest ballot that the proposer has seen, including its
   * own last one and those that its acceptor promised.
   *
   * Must hold: it is above `highest`, so no ballot is used twice, even after a crash. (S2)
   */
  nextBallot(highest: Ballot, self: Identity): Ballot;

  /**
   * May an acceptor that promised `promised` accept a value at `ballot`?
   *
   * Must hold: not below the promise. (S2)
   */
  mayAccept(ballot: Ballot, promised: Ballot): boolean;

  /**
   * Two promises report different entries for a slot. Does `a` decide what is proposed there, and not `b`?
   *
   * Must hold: a value known to be chosen wins, then the higher ballot. (S3, P2c)
   */
  outweighs(a: SlotEntry, b: SlotEntry): boolean;

  /**
   * Have the voters of this configuration reported to the leader what they accepted? `promises` lists the replicas
   * whose promise has arrived in full.
   *
   * Must hold: a phase-1 quorum of the configuration promised. Without it, the leader proposes nothing in the slots
   * that the configuration governs, and confirms no read. (S3, S11)
   */
  holdsPromises(configuration: Configuration, promises: Votes): boolean;

  /**
   * The configuration whose members are counted when a value was accepted in `slot`.
   *
   * Must hold: it is the one that governs the slot. (S11)
   */
  countedBy(configurations: ConfigurationSequence, slot: Slot): Configuration | null;

  /**
   * The leader of `ballot` reports that a slot is chosen. Is `accepted`, our own entry there, the chosen value?
   *
   * Must hold: only if it was accepted at the leader's ballot. An entry of another ballot may have lost. (S4)
   */
  isWhatWasChosen(accepted: SlotEntry, ballot: Ballot): boolean;

  /**
   * May a leader that knows the slots through `chosenThrough` serve reads? `barrier` is the last slot that it had to
   * fill after phase 1, with a reported value or a no-op; 0 before it has proposed anything.
   *
   * Must hold: only once the barrier is chosen. Until then, an older value may have been chosen that the leader does
   * not know. (S7)
   */
  isPastBarrier(chosenThrough: Slot, barrier: Slot): boolean;

  /**
   * May this replica try to lead in the slots that the configuration governs?
   *
   * Must hold: only a voter that is listed with this incarnation, the random id of its data directory. (S5)
   */
  mayLead(configuration: Configuration, self: Identity): boolean;
}

export const RULES: Rules = {
  nextBallot: ballotAbove,
  mayAccept: (ballot, promised) => compareBallots(ballot, promised) >= 0,
  outweighs: (a, b) => (a.chosen === b.chosen ? compareBallots(a.ballot, b.ballot) > 0 : a.chosen),
  holdsPromises: isPhase1Quorum,
  countedBy: (configurations, slot) => configurations.at(slot),
  isWhatWasChosen: (accepted, ballot) => sameBallot(accepted.ballot, ballot),
  isPastBarrier: (chosenThrough, barrier) => barrier > 0 && chosenThrough >= barrier,
  mayLead: (configuration, self) => memberOf(configuration, self)?.role === 'voter',
};
