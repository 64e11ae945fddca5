/** Referrals: how a witness directs a replica that knows no other current member to the rest of the cluster. */
import type { Configuration, ConfigurationAt, Identity, Member, ReplicaId, Slot } from '@kvd/paxos';
import { test } from 'tap';
import { referralFor, referralIn } from '../src/membership/referrals.js';
import { Neighbors } from '../src/peers/neighbors.js';
import type { ProgressReport } from '../src/wire/peer-messages.js';
import type { MembershipDependencies } from '../src/membership/dependencies.js';

const identity = (replicaId: ReplicaId): Identity => ({ replicaId, incarnation: `${replicaId}`.repeat(32) });
const voter = (id: ReplicaId): Member => ({ ...identity(id), role: 'voter', address: `h:${id}` });
const witness = (id: ReplicaId): Member => ({ ...voter(id), role: 'witness' });
const configurationOf = (replaces: Slot, ...members: Member[]): Configuration => ({
  clusterId: 'c'.repeat(32),
  alpha: 8,
  replaces,
  members,
  acceptQuorum: 0,
});

/** Replicas 1 and 2 were replaced by 4 and 5. Replica 1 was offline, and has only the initial configuration. */
const INITIAL_CONFIGURATION = configurationOf(0, voter(1), voter(2), witness(3));
const LATEST: ConfigurationAt = {
  slot: 60,
  configuration: configurationOf(40, witness(3), voter(4), voter(5)),
};

const reportOf = (durableThrough: Slot, ...hears: Identity[]): ProgressReport => ({
  type: 'report',
  durableThrough,
  heldThrough: 0,
  heldSlot: 0,
  slowMs: 1,
  witness: false,
  hears,
});

test('a witness sends the current configuration only to replicas that cannot learn it otherwise', (t) => {
  const witness = (
    durableThrough: number,
    truncatedThrough: number,
    latest?: ConfigurationAt,
  ): MembershipDependencies =>
    ({
      node: { configurations: { latest }, chosenThrough: 91 },
      durableThrough: () => durableThrough,
      logDriver: { truncatedThrough },
    }) as MembershipDependencies;
  const host = witness(90, 80, LATEST);
  const { configuration } = LATEST;
  t.strictSame(referralFor(reportOf(5, identity(3)), host), {
    type: 'chosen',
    entries: [{ slot: 60, value: { type: 'configuration', configuration } }],
    chosenThrough: 91,
  });
  t.equal(referralFor(reportOf(5, identity(3), identity(5)), host), null, 'replica 5 brings it up to date');
  t.equal(referralFor(reportOf(60, identity(3)), host), null, 'it has the configuration');
  t.equal(referralFor(reportOf(5, identity(3)), witness(90, 5, LATEST)), null, 'the log has the rest');
  const isNotWritten = witness(59, 80, LATEST);
  t.equal(referralFor(reportOf(5, identity(3)), isNotWritten), null, 'only what is durably chosen is told');
  t.equal(referralFor(reportOf(5), witness(90, 80)), null, 'the witness knows no cluster');
  t.end();
});

test("a replica dials the members in a witness's referral until its own log has them", (t) => {
  const { configuration } = LATEST;
  const entries = [{ slot: 60, value: { type: 'configuration', configuration } }] as const;
  t.equal(referralIn(entries, 60), null, 'its own log has them');
  t.equal(referralIn([{ slot: 60, value: { type: 'noop' } }], 5), null);
  const referral = referralIn(entries, 5);
  t.equal(referral, configuration);

  const neighbours = new Neighbors(
    identity(1),
    { address: 'h:1', initialMembers: null },
    INITIAL_CONFIGURATION,
  );
  const dialled = (known: Configuration): string =>
    neighbours
      .peersToDial(known)
      .map(({ id, address }) => `${id}=${address}`)
      .sort()
      .join(' ');
  t.equal(dialled(INITIAL_CONFIGURATION), '2=h:2 3=h:3');
  t.ok(neighbours.onReferral(configuration));
  t.notOk(neighbours.onReferral(configuration), 'it is told again and again');
  t.notOk(neighbours.onReferral(configurationOf(20, witness(3), voter(6))), 'another witness lags');
  t.equal(dialled(INITIAL_CONFIGURATION), '2=h:2 3=h:3 4=h:4 5=h:5');
  t.equal(dialled(configurationOf(60, witness(3), voter(5))), '3=h:3 5=h:5', 'replica 4 has left since');
  t.end();
});

test('a replica dials members at their announced addresses, those in its startup options and those in the log', (t) => {
  const told = {
    address: 'new:1',
    initialMembers: null,
    seedPeers: [
      { id: 2, address: 'new:2' },
      { id: 4, address: 'new:4' },
    ],
    fallbackAddresses: ['any:1'],
    dialOverrides: [{ id: 3, address: 'tunnel:3' }],
  };
  const neighbours = new Neighbors(identity(1), told, INITIAL_CONFIGURATION);
  const places = (known: Configuration): string[] =>
    neighbours
      .peersToDial(known)
      .map(({ id, address, fallbacks = [] }) => `${id}=${[address, ...fallbacks].join()}`)
      .sort();
  const onlyTunnel = '3=tunnel:3';
  t.strictSame(
    places(INITIAL_CONFIGURATION),
    ['2=new:2,h:2,any:1', onlyTunnel, '4=new:4,any:1'],
    'the members may have changed while it was away',
  );
  t.equal(neighbours.addressOf(voter(1)), 'new:1', 'its own is that of this start');
  neighbours.onConnected(identity(2), 'newer:2', 0);
  t.strictSame(places(INITIAL_CONFIGURATION)[0], '2=newer:2,h:2,new:2,any:1', 'it has moved again');
  neighbours.onDisconnected(identity(2));
  const moved = { ...voter(2), address: 'latest:2' };
  const later = configurationOf(5, voter(1), moved, witness(3));
  t.strictSame(
    places(later),
    ['2=latest:2,new:2,any:1', onlyTunnel],
    'the log knows more than the start was told',
  );
  t.end();
});
