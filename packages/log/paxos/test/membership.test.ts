/** Tests which configuration changes are valid, and the fault tolerance of each configuration. */
import { test } from 'tap';
import { isPhase1Quorum, isPhase2Quorum, phase1Size, phase2Size } from '../src/configuration.js';
import {
  nextConfiguration,
  withPromotion,
  faultToleranceOf,
  whyInvalid,
  withMember,
  withoutMembers,
} from '../src/membership.js';
import type { Member, MemberRole, ReplicaId } from '../src/types.js';
import { PaxosNode } from '../src/node.js';
import { ballot, CLUSTER_ID, configuration, identity, incarnation, member } from './support/literals.js';

const ids = (count: number): ReplicaId[] => Array.from({ length: count }, (_, i) => i + 1);

test('phase 1 and phase 2 quorums intersect for every accept quorum', (t) => {
  for (let voters = 1; voters <= 9; voters++) {
    for (let acceptQuorum = 0; acceptQuorum <= voters; acceptQuorum++) {
      const one = configuration(ids(voters), { acceptQuorum });
      t.equal(whyInvalid(one), '', `${voters} voters, accept quorum ${acceptQuorum}`);
      const spare = phase1Size(one) + phase2Size(one) - voters;
      t.ok(spare >= 1, `${voters} voters, accept quorum ${acceptQuorum}: they share ${spare}`);
      const first = new Map(ids(phase1Size(one)).map((id) => [id, incarnation(id)]));
      const second = new Map(ids(phase2Size(one)).map((id) => [id, incarnation(id)]));
      t.ok(isPhase1Quorum(one, first) && isPhase2Quorum(one, second));
    }
  }
  t.end();
});

test('the number of crashes and lost disks that a configuration tolerates', (t) => {
  const rows: [voters: number, acceptQuorum: number, crashes: number, lostDisks: number][] = [
    [1, 0, 0, 0],
    [2, 0, 0, 0],
    [3, 0, 1, 1],
    [4, 0, 1, 1],
    [5, 0, 2, 2],
    [5, 2, 1, 1],
    [5, 4, 1, 3],
    [9, 0, 4, 4],
    [3, 1, 0, 0],
    [3, 3, 0, 2],
  ];
  for (const [voters, acceptQuorum, crashes, lostDisks] of rows) {
    const { crashes: c, lostDisks: d } = faultToleranceOf(configuration(ids(voters), { acceptQuorum }));
    t.strictSame([c, d], [crashes, lostDisks], `${voters} voters, accept quorum ${acceptQuorum}`);
  }
  t.end();
});

test('an invalid configuration is rejected with a reason', (t) => {
  const roles = (...list: MemberRole[]) => Object.fromEntries(list.map((role, i) => [i + 1, role]));
  const why = (count: number, list: MemberRole[], acceptQuorum = 0): string =>
    whyInvalid(configuration(ids(count), { roles: roles(...list), acceptQuorum }));
  t.match(why(2, ['learner', 'learner']), /no voter that holds the data would remain/);
  t.match(why(2, ['witness', 'learner']), /no voter that holds the data would remain/);
  t.match(why(3, ['voter', 'witness', 'witness']), /2 witnesses would be a quorum/);
  t.match(why(3, ['voter', 'voter', 'witness'], 1), /1 witnesses would be a quorum/);
  t.match(why(5, ['voter', 'voter', 'voter', 'voter', 'witness'], 5), /1 witnesses would be a quorum/);
  t.match(why(3, ['voter', 'voter', 'learner'], 3), /an accept quorum of 3 needs as many voters/);
  t.equal(why(3, ['voter', 'voter', 'witness']), '');
  t.equal(why(5, ['voter', 'voter', 'voter', 'witness', 'witness']), '');
  const twice = configuration([1, 2]);
  t.match(whyInvalid({ ...twice, members: [...twice.members, ...twice.members] }), /listed twice/);
  t.end();
});

test('members can be added, be promoted, replace others and be removed', (t) => {
  const latest = { slot: 1, configuration: configuration([1, 2, 3]) };
  const learner: Member = {
    ...identity(6),
    address: 'h:6',
    role: 'learner',
    promoteTo: 'voter',
    replaces: 2,
  };
  const added = nextConfiguration(latest, withMember(latest.configuration.members, learner));
  t.strictSame([added.replaces, added.members.map(({ replicaId }) => replicaId)], [1, [1, 2, 3, 6]]);
  const next = nextConfiguration({ slot: 9, configuration: added }, withPromotion(added.members, learner));
  t.strictSame(
    next.members.map(({ replicaId, role }) => [replicaId, role]),
    [
      [1, 'voter'],
      [3, 'voter'],
      [6, 'voter'],
    ],
  );
  t.notOk('promoteTo' in (next.members[2] as Member), 'its wish has come true');
  t.strictSame(
    withoutMembers(next.members, 1, 3).map(({ replicaId }) => replicaId),
    [6],
  );
  t.end();
});

test('a replica without a vote in the upcoming slots receives no promise', (t) => {
  const initialConfiguration = { slot: 1, configuration: configuration([1, 2, 3]) };
  const shrunk = { slot: 5, configuration: configuration([1, 2], { replaces: 1 }) };
  const open = (chosenThrough: number): PaxosNode =>
    new PaxosNode(
      {
        identity: identity(2),
        initialMembers: [],
        newClusterId: CLUSTER_ID,
        mayBootstrap: false,
        alpha: 8,
        timing: { electionTicks: 10, heartbeatTicks: 3 },
        inFlightSlots: 4,
        random: () => 0,
      },
      member(2, [1, 2, 3], { chosenThrough, configurations: [initialConfiguration, shrunk] }),
    );
  const answers = (node: PaxosNode, from: ReplicaId): string[] => {
    const message = { type: 'prepare', ballot: ballot(7, from), fromSlot: 2 } as const;
    node.step({ type: 'message', from: identity(from), writeNumber: 1, message });
    const ready = node.takeReady();
    return [...(ready?.send ?? []), ...(ready?.sendAfterPersist ?? [])].map(({ message: { type } }) => type);
  };
  t.strictSame(answers(open(11), 3), ['promise'], 'slot 12 is still governed by the configuration of three');
  t.strictSame(
    answers(open(12), 3),
    ['chosen'],
    'from slot 13 on, replica 3 has no vote, and is told how far slots are chosen',
  );
  t.strictSame(answers(open(12), 1), ['promise']);
  t.end();
});
