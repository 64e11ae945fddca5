/**
 * The playground's exercises: the Paxos rules that a player can disable, ordered from easy to hard. Each is named after
 * a planted bug from the simulator's own tests.
 */
import { type ReplicaOverrides, PLANTED_BUGS } from '@kvd/sim';

export interface Exercise {
  /** The rule that is disabled. */
  readonly rule: string;
  /** What the replicas do instead. */
  readonly instead: string;
  readonly hint: string;
  /** Why the rule prevents the violation. */
  readonly why: string;
  readonly replicas: number;
  /** A minimal sequence of moves that produces the safety violation: no move can be omitted. */
  readonly moves: string;
}

export const EXERCISES: Readonly<Record<string, Exercise>> = {
  'small-quorum-odd': {
    rule: 'It takes a majority to choose',
    instead: 'One vote too few is enough: one of three.',
    hint: 'Let the leader choose a value all by itself. Then let another replica lead, and keep it from asking the first.',
    why: 'Any two majorities share a replica. So a new leader always asks somebody who voted for what was chosen.',
    replicas: 3,
    moves: 'put.1 stand.2 pass.prepare.2.3 pass.promise.3.2',
  },
  'promise-hides-entries': {
    rule: 'A promise tells what was accepted',
    instead: 'It leaves out the last value that the replica has accepted.',
    hint: 'Get a value onto two disks. Then let the third replica stand.',
    why: 'The promises tell a new leader what may have been chosen before it. Without that, it writes over it.',
    replicas: 3,
    moves: 'put.1 pass.accept.1.3 stand.2 pass.prepare.2.3 pass.promise.3.2 pass.accept.2.3',
  },
  'accept-below-promise': {
    rule: 'A promise is kept',
    instead: 'A replica accepts values at a lower ballot than it has promised.',
    hint: 'Elect a new leader, and do not let the old one hear of it. The old one still takes puts.',
    why: 'A promise shuts out all older leaders. So what a replica has told the new leader stays true.',
    replicas: 3,
    moves: 'stand.2 pass.prepare.2.3 put.1 pass.accept.1.3 pass.promise.3.2 pass.accept.2.3',
  },
  'lowest-ballot': {
    rule: 'The value of the highest ballot is taken',
    instead: 'Of the values that promises report for a slot, a new leader takes that of the lowest ballot.',
    hint: 'It takes three leaders. The first gets a value onto its own disk only. The second gets another one chosen in that slot. The third hears of both.',
    why: 'Each leader took over what might have been chosen before it. So once a value is chosen, all higher ballots carry that value, and the highest one that a majority reports is it. A lower ballot may carry a value that lost.',
    replicas: 3,
    moves:
      'put.1 stand.2 pass.prepare.2.3 pass.promise.3.2 pass.accept.2.3 stand.3 pass.prepare.3.1 pass.promise.1.3 pass.accept.3.1',
  },
  'forgotten-promise': {
    rule: 'A promise is on the disk before it is sent',
    instead: 'A promise is only in memory, so a restart forgets it.',
    hint: 'Let a replica promise a new leader. Kill it and start it. Then give it a value of the old leader.',
    why: 'The new leader counts on the promise for good. It cannot know that the replica was down meanwhile.',
    replicas: 3,
    moves: 'stand.2 pass.prepare.2.3 kill.3 start.3 put.1 pass.accept.1.3 pass.promise.3.2 pass.accept.2.3',
  },
  'foreign-chosen-through': {
    rule: '“It is chosen” counts only for what that leader sent',
    instead: 'A follower takes whatever it has in a slot for the chosen value.',
    hint: 'Leave the old leader with a value that lost. Then let it hear only that the slot is chosen.',
    why: 'A leader says which slots are chosen, not what is in them. A value of another ballot may have lost.',
    replicas: 3,
    moves:
      'put.1 stand.2 pass.prepare.2.3 pass.promise.3.2 pass.accept.2.3 pass.accepted.3.2 drop.prepare.2.1 drop.accept.2.1 wait',
  },
  'double-vote': {
    rule: 'Each replica has one vote',
    instead: 'A vote that arrives twice counts twice.',
    hint: 'Double the answer of one follower, and again. Then let the three others elect a leader.',
    why: 'Networks repeat messages. Two of five are no majority, however often they say so.',
    replicas: 5,
    moves:
      'put.1 pass.accept.1.2 double.accepted.2.1 double.accepted.2.1 pass.accepted.2.1 pass.accepted.2.1 pass.accepted.2.1 stand.3 pass.prepare.3.4 pass.prepare.3.5 pass.promise.4.3 pass.promise.5.3 pass.accept.3.4 pass.accept.3.5',
  },
  'read-without-round': {
    rule: 'A leader asks a majority before it answers a read',
    instead: 'It answers from what it has. Get a client to hear an old value.',
    hint: 'Nobody tells a leader that it was replaced. Store something through the new one, and ask the old one.',
    why: 'Only a majority can tell a leader that nobody has taken its place.',
    replicas: 3,
    moves:
      'stand.2 pass.prepare.2.3 pass.promise.3.2 pass.accept.2.3 pass.accepted.3.2 put.2 pass.accept.2.3 pass.accepted.3.2 get.1',
  },
  'read-before-own-slot': {
    rule: 'A new leader finishes old slots before it answers a read',
    instead: 'It answers as soon as it leads. Get a client to hear an old value.',
    hint: 'Let a client hear that its value is stored, and no follower that it is chosen. Then elect one of them, and drop what it proposes.',
    why: 'The old leader may have told a client of a value that nobody else knows to be chosen.',
    replicas: 3,
    moves:
      'put.1 pass.accept.1.2 pass.accepted.2.1 stand.2 pass.prepare.2.3 pass.promise.3.2 drop.accept.2.3 get.2',
  },
  'reused-ballot': {
    rule: 'No ballot is used twice',
    instead: 'After a restart, a leader stands with its old ballot again.',
    hint: 'Stall the disk of the leader, so that only a follower gets its value. Pause the other follower while you restart the leader. Then let the leader ask that one.',
    why: 'A ballot has one value for each slot. Followers count on that when they hear that the slot is chosen.',
    replicas: 3,
    moves:
      'stall.1 put.1 pass.accept.1.2 pause.3 kill.1 start.1 stand.1 pause.3 pass.prepare.1.3 pass.promise.3.1 pass.accept.1.3 pass.accepted.3.1',
  },
};

/** @throws Error if the name is not that of an exercise */
export function bugOf(name: string): ReplicaOverrides {
  const bug = name === '' ? {} : PLANTED_BUGS.find((each) => each.name === name && name in EXERCISES);
  if (bug === undefined) throw new Error(`there is no rule '${name}' to break`);
  return bug;
}
