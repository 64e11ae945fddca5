/** fast-check generators of everything that replicas send each other and keep in their logs. */
import type { Ballot, Configuration, ConfigurationAt, SlotEntry, Message, Value } from '@kvd/paxos';
import { NO_LEADER } from '@kvd/log-core';
import {
  bytes,
  id,
  identifier,
  ofType,
  record,
  request,
  response,
  text,
  uint,
  value,
} from '../../../common/store-protocol/test/arbitraries.js';
import type { PeerMessage } from '../src/peer-protocol.js';
import * as fc from 'fast-check';

export const batch = record({
  ballot: fc.oneof(
    fc.constant(NO_LEADER),
    record({ counter: fc.integer({ min: 1, max: 2 ** 52 }), replicaId: id }),
  ),
  clusterMs: uint,
  wallMs: uint,
  commands: fc.array(bytes(0, 200), { maxLength: 40 }),
});

export const ballot: fc.Arbitrary<Ballot> = record({
  counter: uint,
  replicaId: id,
  incarnation: identifier,
});

const member = record({
  replicaId: id,
  incarnation: identifier,
  role: fc.constantFrom('voter' as const, 'learner' as const, 'witness' as const),
  address: text,
});

const site = fc.constantFrom('a', 'eu-west-1', 'x'.repeat(63));
const placement = record({
  sites: fc.array(record({ replicaId: id, site }), { maxLength: 9 }),
  preferredSites: fc.array(site, { maxLength: 3 }),
});

const plainConfiguration: fc.Arbitrary<Configuration> = record({
  clusterId: identifier,
  alpha: fc.integer({ min: 1, max: 4096 }),
  replaces: uint,
  members: fc.uniqueArray(member, { selector: (m) => m.replicaId, minLength: 1, maxLength: 9 }),
}).map((c) => ({
  ...c,
  members: c.members.sort((a, b) => a.replicaId - b.replicaId),
  acceptQuorum: c.members.length - 1,
}));

export const configuration: fc.Arbitrary<Configuration> = fc.oneof(
  plainConfiguration,
  fc.tuple(plainConfiguration, placement).map(([plain, placement]) => ({ ...plain, level: 7, placement })),
);

export const configurations: fc.Arbitrary<ConfigurationAt[]> = fc
  .uniqueArray(record({ slot: id, configuration }), { selector: (c) => c.slot, maxLength: 3 })
  .map((list) => list.sort((a, b) => a.slot - b.slot));

export const logValue: fc.Arbitrary<Value> = fc.oneof(
  record({ type: fc.constant('noop' as const) }),
  record({ type: fc.constant('batch' as const), bytes: value }),
  record({ type: fc.constant('configuration' as const), configuration }),
);

export const logEntry: fc.Arbitrary<SlotEntry> = record({
  slot: uint,
  ballot,
  value: logValue,
  chosen: fc.boolean(),
});

const digest = record({ slot: uint, hash: fc.constantFrom('', '0123456789abcdef') });
export const message: fc.Arbitrary<Message> = fc.oneof(
  record({ type: ofType('probe'), attempt: uint, ballot }),
  record({ type: ofType('probe-answer'), attempt: uint, granted: fc.boolean(), promised: ballot }),
  record({ type: ofType('prepare'), ballot, fromSlot: uint }),
  record({
    type: ofType('promise'),
    ballot,
    fromSlot: uint,
    throughSlot: fc.option(uint),
    accepted: fc.array(logEntry, { maxLength: 4 }),
    chosenThrough: uint,
  }),
  record({ type: ofType('accept'), ballot, slot: uint, value: logValue, chosenThrough: uint }),
  record({ type: ofType('accepted'), ballot, slots: fc.array(uint, { maxLength: 40 }) }),
  record({ type: ofType('nack'), refused: ballot, promised: ballot }),
  record({ type: ofType('heartbeat'), ballot, round: uint, chosenThrough: uint, digest }),
  record({ type: ofType('heartbeat-answer'), ballot, round: uint, chosenThrough: uint, digest }),
  record({ type: ofType('eager-answer'), ballot, round: uint, chosenThrough: uint, digest }),
  record({ type: ofType('notice'), ballot, chosenThrough: uint }),
  record({ type: ofType('fetch'), fromSlot: uint, throughSlot: uint }),
  record({
    type: ofType('chosen'),
    entries: fc.array(record({ slot: uint, value: logValue }), { maxLength: 4 }),
    chosenThrough: uint,
  }),
  record({ type: ofType('cut'), cutThrough: uint }),
  record({ type: ofType('take-over'), ballot }),
  record({ type: ofType('rolled-back'), heard: uint, incarnation: identifier }),
);

export const peerMessage: fc.Arbitrary<PeerMessage> = fc.oneof(
  { weight: 6, arbitrary: message },
  { weight: 1, arbitrary: record({ type: ofType('forward'), forwardId: uint, request }) },
  {
    weight: 1,
    arbitrary: record({
      type: ofType('forward-answer'),
      forwardId: uint,
      response,
      ballot,
      appliedThrough: uint,
    }),
  },
  {
    weight: 1,
    arbitrary: record({
      type: ofType('snapshot-fetch'),
      snapshotId: uint,
      sequence: uint,
      headOnly: fc.boolean(),
    }),
  },
  {
    weight: 1,
    arbitrary: record({
      type: ofType('snapshot-chunk'),
      snapshotId: uint,
      sequence: uint,
      last: fc.boolean(),
      slot: uint,
      configurations,
      records: value,
    }),
  },
  { weight: 1, arbitrary: record({ type: ofType('snapshot-gone'), snapshotId: uint }) },
  {
    weight: 1,
    arbitrary: record({
      type: ofType('report'),
      durableThrough: uint,
      heldThrough: uint,
      heldSlot: uint,
      slowMs: fc.option(fc.nat(), { nil: null }),
      witness: fc.boolean(),
      hears: fc.array(record({ replicaId: id, incarnation: identifier }), { maxLength: 9 }),
    }),
  },
  { weight: 1, arbitrary: record({ type: ofType('dismissed'), slot: uint, incarnation: identifier }) },
  {
    weight: 3,
    arbitrary: fc.oneof(
      record({
        type: ofType('ping'),
        id: uint,
        site,
        syncMicroseconds: uint,
        roundTrips: fc.array(record({ replicaId: id, microseconds: uint }), { maxLength: 9 }),
      }),
      record({ type: ofType('pong'), id: uint }),
      record({ type: ofType('purge'), erasureId: uint, slot: uint }),
      record({
        type: ofType('purge-status'),
        purgedThrough: uint,
        waitingFor: site,
        quarantined: fc.array(site, { maxLength: 3 }),
      }),
      record({ type: ofType('manual-transfer') }),
      record({ type: ofType('cannot-lead') }),
      record({ type: ofType('repair-request'), fromSlot: uint, throughSlot: uint }),
      record({
        type: ofType('repair-reply'),
        fromSlot: uint,
        throughSlot: uint,
        copies: fc.array(record({ entry: logEntry, checksum: uint }), { maxLength: 3 }),
      }),
      record({ type: ofType('snapshot-agreed'), snapshotId: uint }),
      record({ type: ofType('catch-up-progress'), slot: uint, snapshotBytes: uint, isBehind: fc.boolean() }),
      record({ type: ofType('freshness-request'), id: uint, isUrgent: fc.boolean() }),
      record({ type: ofType('freshness-proof'), id: uint, slot: uint }),
    ),
  },
  {
    weight: 1,
    arbitrary: record({
      type: ofType('owner-message'),
      topic: fc.constantFrom('', 'steps', 'ß'),
      body: bytes(0, 64),
    }),
  },
);

export const peerHello = record({
  type: ofType('peer-hello'),
  protocolVersion: fc.constant(1),
  clusterId: fc.oneof(fc.constant(''), identifier),
  replicaId: id,
  incarnation: identifier,
  address: text,
  founding: text,
});
