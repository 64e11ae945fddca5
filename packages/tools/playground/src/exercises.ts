/**
 * The exercises of the playground, a web page on which a player controls a simulated cluster. Each disables one Paxos
 * rule, and the player tries to cause a safety violation. They are ordered from easy to hard. An exercise's name is
 * that of a planted bug: a deliberate fault with which the simulator tests its own checks.
 */
import { type ReplicaOverrides, PLANTED_BUGS } from '@kvd/sim';

export interface Exercise {
  /** The rule that is disabled. Its comment gives its number in PROTOCOL.md, "Safety rules". */
  readonly rule: string;
  /** What the replicas do instead. */
  readonly faultyBehavior: string;
  readonly hint: string;
  /** Why the rule prevents the violation. */
  readonly explanation: string;
  readonly replicas: number;
  /**
   * A minimal sequence of moves that produces the safety violation: no move can be omitted. For example, `put.1` sends
   * a put to replica 1, `stand.2` makes replica 2 campaign, and `pass.prepare.2.3` delivers the prepare from 2 to 3.
   * game.ts describes the full notation.
   */
  readonly solution: string;
}

export const EXERCISES: Readonly<Record<string, Exercise>> = {
  'small-quorum-odd': {
    rule: 'Choosing a value requires a majority', // S5
    faultyBehavior: 'The quorum is one vote too small: one of three.',
    hint: 'Let the leader choose a value on its own. Then elect another replica without letting it contact the first.',
    explanation:
      'Any two majorities intersect, so a new leader always hears from a replica that accepted the chosen value.',
    replicas: 3,
    solution: 'put.1 stand.2 pass.prepare.2.3 pass.promise.3.2',
  },
  'promise-hides-entries': {
    rule: 'A promise reports the accepted values', // S3
    faultyBehavior: 'A promise omits the last value that the replica has accepted.',
    hint: 'Get a value onto two disks. Then let the third replica campaign.',
    explanation:
      'Promises tell a new leader which values may already be chosen. Without them, it overwrites those values.',
    replicas: 3,
    solution: 'put.1 pass.accept.1.3 stand.2 pass.prepare.2.3 pass.promise.3.2 pass.accept.2.3',
  },
  'accept-below-promise': {
    rule: 'An acceptor rejects ballots below its promise', // S2
    faultyBehavior: 'A replica accepts values at a lower ballot than it has promised.',
    hint: 'Elect a new leader without letting the old one find out. The old leader still accepts puts.',
    explanation:
      'A promise fences off all older leaders, so what a replica has reported to the new leader remains true.',
    replicas: 3,
    solution: 'stand.2 pass.prepare.2.3 put.1 pass.accept.1.3 pass.promise.3.2 pass.accept.2.3',
  },
  'lowest-ballot': {
    rule: 'A new leader adopts the value with the highest ballot', // S3
    faultyBehavior:
      'Of the values that promises report for a slot, a new leader adopts the one with the lowest ballot.',
    hint: 'You need three leaders. The first gets a value onto its own disk only. The second gets another one chosen in that slot. The third receives both in promises.',
    explanation:
      'Each leader adopts any value that may already be chosen. So once a value is chosen, all higher ballots propose it, including the highest ballot that a majority reports. A lower ballot may carry a value that was never chosen.',
    replicas: 3,
    solution:
      'put.1 stand.2 pass.prepare.2.3 pass.promise.3.2 pass.accept.2.3 stand.3 pass.prepare.3.1 pass.promise.1.3 pass.accept.3.1',
  },
  'forgotten-promise': {
    rule: 'A promise is durable before it is sent', // S1
    faultyBehavior: 'A promise is only in memory, so a restart forgets it.',
    hint: 'Let a replica promise a new leader. Kill it and restart it. Then deliver a proposal from the old leader.',
    explanation:
      'The new leader relies on the promise permanently. It cannot know that the replica has restarted.',
    replicas: 3,
    solution:
      'stand.2 pass.prepare.2.3 kill.3 start.3 put.1 pass.accept.1.3 pass.promise.3.2 pass.accept.2.3',
  },
  'foreign-chosen-through': {
    rule: 'A chosen notice applies only to values from the same ballot', // S4
    faultyBehavior: 'A follower treats whatever it has in the slot as the chosen value.',
    hint: 'Leave the old leader with a value that was not chosen. Then deliver only the notice that the slot is chosen.',
    explanation:
      'A leader announces which slots are chosen, not their values. A value from another ballot may not be the chosen one.',
    replicas: 3,
    solution:
      'put.1 stand.2 pass.prepare.2.3 pass.promise.3.2 pass.accept.2.3 pass.accepted.3.2 drop.prepare.2.1 drop.accept.2.1 wait',
  },
  'double-vote': {
    rule: 'Each replica has one vote', // S5
    faultyBehavior: 'A vote that arrives twice counts twice.',
    hint: 'Duplicate the acknowledgment of one follower twice. Then let the other three replicas elect a leader.',
    explanation:
      'Networks can duplicate messages. Two of five are not a majority, no matter how often they vote.',
    replicas: 5,
    solution:
      'put.1 pass.accept.1.2 double.accepted.2.1 double.accepted.2.1 pass.accepted.2.1 pass.accepted.2.1 pass.accepted.2.1 stand.3 pass.prepare.3.4 pass.prepare.3.5 pass.promise.4.3 pass.promise.5.3 pass.accept.3.4 pass.accept.3.5',
  },
  'read-without-round': {
    rule: 'A leader confirms its leadership before it serves a read', // S7
    faultyBehavior: 'The leader serves reads from its local state. Make a client read a stale value.',
    hint: 'A leader is not notified when it is replaced. Write through the new leader, then read from the old one.',
    explanation: 'Only a majority can confirm that a leader has not been replaced.',
    replicas: 3,
    solution:
      'stand.2 pass.prepare.2.3 pass.promise.3.2 pass.accept.2.3 pass.accepted.3.2 put.2 pass.accept.2.3 pass.accepted.3.2 get.1',
  },
  'read-before-own-slot': {
    rule: 'A new leader completes earlier slots before it serves a read', // S7
    faultyBehavior: 'A new leader serves reads immediately. Make a client read a stale value.',
    hint: 'Get a put acknowledged before any follower learns that it is chosen. Then elect a follower, and drop its proposals.',
    explanation: 'The old leader may have acknowledged a value that no other replica knows to be chosen.',
    replicas: 3,
    solution:
      'put.1 pass.accept.1.2 pass.accepted.2.1 stand.2 pass.prepare.2.3 pass.promise.3.2 drop.accept.2.3 get.2',
  },
  'reused-ballot': {
    rule: 'No ballot is used twice', // S1
    faultyBehavior: 'After a restart, a leader campaigns with its old ballot again.',
    hint: 'Stall the disk of the leader, so that only a follower gets its value. Pause the other follower while you restart the leader. Then let the leader campaign with the support of that follower.',
    explanation:
      'A ballot has one value for each slot. Followers rely on that when they learn that the slot is chosen.',
    replicas: 3,
    solution:
      'stall.1 put.1 pass.accept.1.2 pause.3 kill.1 start.1 stand.1 pause.3 pass.prepare.1.3 pass.promise.3.1 pass.accept.1.3 pass.accepted.3.1',
  },
  'answer-before-sync': {
    rule: 'A value is durable before it is acknowledged', // S1
    faultyBehavior: 'A replica acknowledges a value while it is still writing it to disk.',
    hint: 'Stall the disk of a follower, and get a put acknowledged with its vote. Kill that follower, and cut its link to the leader, which would notice the lost write. Then restart it, and let the third replica campaign.',
    explanation:
      'A vote must survive a crash. Otherwise a majority may include no replica that still has the chosen value.',
    replicas: 3,
    solution:
      'stall.3 put.1 pass.accept.1.3 pass.accepted.3.1 kill.3 cut.1.3 start.3 stand.2 pass.prepare.2.3 pass.promise.3.2 pass.accept.2.3',
  },
  'wiped-vote': {
    rule: 'A replica that lost its disk has no vote', // S5
    faultyBehavior: 'A replica votes again as soon as it returns with an empty disk.',
    hint: 'Get a value chosen with one follower, and wipe the disk of that follower. Restart it, and let it fetch the configuration. Then let the third replica campaign twice: promises from the new disk are ignored until it has made as many writes as the old one.',
    explanation:
      'A lost disk takes its promises and accepted values with it. The replica may vote again only after it has caught up and a new configuration lists its new disk.',
    replicas: 3,
    solution:
      'put.1 pass.accept.1.3 wipe.3 start.3 pass.fetch.3.1 pass.chosen.1.3 stand.2 pass.prepare.2.3 stand.2 pass.prepare.2.3 pass.promise.3.2 pass.promise.3.2 pass.accept.2.3 pass.accepted.3.2',
  },
  'unasked-voters': {
    rule: 'A leader needs enough promises for each new configuration', // S11
    faultyBehavior:
      'After the configuration changes, a leader keeps proposing with the promises that it already has.',
    hint: 'Under “More”, let the leader set the accept quorum to 1, so that an election needs all three replicas. Once the leader has chosen a value on its own, elect a follower that does not know yet that the change is in force. Then send a put to that follower.',
    explanation:
      'The promises that won the election may be too few for a later configuration. Until enough replicas have promised, the leader cannot know what was chosen in the slots of that configuration.',
    replicas: 3,
    solution:
      'quorum.1.1 pass.accept.1.2 pass.accepted.2.1 pass.accept.1.2 put.1 stand.2 pass.prepare.2.3 pass.promise.3.2 put.2',
  },
  'old-quorum': {
    rule: 'Votes are counted by the configuration of their slot', // S11
    faultyBehavior: 'After the configuration changes, a leader still counts votes by the previous one.',
    hint: 'Under “More”, let the leader set the accept quorum to 3, so that a replica can elect itself. Deliver all messages, and advance time. Then get a put acknowledged with only one follower, and let the other follower campaign.',
    explanation:
      'The quorums for electing a leader and for choosing a value are certain to intersect only if they come from the same configuration.',
    replicas: 3,
    solution:
      'quorum.1.3 next next next next next next next next wait put.1 pass.accept.1.3 pass.accepted.3.1 stand.2 pass.accept.2.3 pass.accepted.3.2',
  },
};

/**
 * Returns the planted bug that disables the rule of this exercise; none for an empty name.
 * @throws Error if the name is not that of an exercise
 */
export function bugOf(name: string): ReplicaOverrides {
  const bug = name === '' ? {} : PLANTED_BUGS.find((each) => each.name === name && name in EXERCISES);
  if (bug === undefined) throw new Error(`unknown rule '${name}'`);
  return bug;
}
