/** The wire encoding of peer messages and of log records. */
import assert from 'node:assert/strict';
import {
  BATCH_BYTES_MAX,
  BATCH_COMMANDS_MAX,
  type Codec,
  decodeAs,
  encodeAs,
  encodeCommand,
} from '@kvd/store-protocol';
import { decode, decodeMulti, encode } from '@msgpack/msgpack';
import {
  decodeBatch,
  encodeBatch,
  peekBatchBallot,
  ballotCodec,
  configurationCodec,
  configurationsCodec,
  slotEntryCodec,
  valueCodec,
  decodePeerHello,
  encodePeerHello,
  type PeerEnvelope,
} from '@kvd/log-core';
import { uint } from '../../../common/store-protocol/test/arbitraries.js';
import { hex, holds, unhex, utf8 } from '../../../common/store-protocol/test/frames.js';
import { decodePeerFrame, encodePeerMessage, type PeerMessage } from '../src/peer-protocol.js';
import * as fc from 'fast-check';
import t from 'tap';
import * as gen from './wire-arbitraries.js';

const BAD_FRAME = { code: 'KVD_BAD_FRAME' };
const inc = (digit: string) => digit.repeat(32);
const ballot = { counter: 3, replicaId: 1, incarnation: inc('a') };
const member = { replicaId: 1, incarnation: inc('a'), role: 'voter' as const, address: 'h:1' };
const configuration = {
  clusterId: inc('c'),
  alpha: 64,
  replaces: 0,
  members: [member],
  acceptQuorum: 0,
};

const reencode = <T>(codec: Codec<T>, value: T): T => decodeAs(codec, encodeAs(codec, value), 'value');

function peerEnvelopes(frame: Uint8Array): PeerEnvelope<PeerMessage>[] {
  const envelopes: PeerEnvelope<PeerMessage>[] = [];
  decodePeerFrame(frame, (envelope) => envelopes.push(envelope));
  return envelopes;
}

t.test("the Paxos core's data types round-trip through encoding and decoding", async (t) => {
  const same = <T>(values: fc.Arbitrary<T>, codec: Codec<T>) =>
    holds(
      t,
      fc.property(values, (v) => assert.deepStrictEqual(reencode(codec, v), v)),
    );
  await same(gen.ballot, ballotCodec);
  await same(gen.configuration, configurationCodec);
  await same(gen.configurations, configurationsCodec);
  await same(gen.logValue, valueCodec);
  await same(gen.logEntry, slotEntryCodec);
});

t.test('peer messages round-trip through encoding and decoding, with their write number', async (t) => {
  await holds(
    t,
    fc.property(fc.array(fc.tuple(uint, gen.peerMessage), { maxLength: 5 }), (pairs) => {
      const frame = Buffer.concat(
        pairs.map(([writeNumber, message]) => encodePeerMessage(writeNumber, message)),
      );
      assert.deepStrictEqual(
        peerEnvelopes(frame),
        pairs.map(([writeNumber, message]) => ({ writeNumber, message })),
      );
      assert.equal([...decodeMulti(frame)].length, pairs.length, 'the library sees as many');
    }),
    { numRuns: 500 },
  );
  await holds(
    t,
    fc.property(gen.peerHello, (hello) => {
      const bytes = encodePeerHello(hello);
      assert.deepStrictEqual(decodePeerHello(bytes), hello);
      const { protocolVersion, clusterId, replicaId, incarnation, address, founding } = hello;
      const fields = [0, protocolVersion, unhex(clusterId), replicaId, unhex(incarnation), address, founding];
      assert.equal(hex(bytes), hex(encode(fields)), 'as the library makes it');
    }),
  );
});

t.test('a report lists at most 128 reachable replicas, and omits the rest', async (t) => {
  const hears = Array.from({ length: 130 }, (_, i) => ({
    replicaId: 2 ** 31 - 1 - i,
    incarnation: inc('a'),
  }));
  const report = {
    type: 'report',
    durableThrough: 9,
    heldThrough: 8,
    heldSlot: 7,
    slowMs: 6,
    witness: true,
  } as const;
  const [envelope] = peerEnvelopes(encodePeerMessage(5, { ...report, hears }));
  t.strictSame(envelope, { writeNumber: 5, message: { ...report, hears: hears.slice(0, 128) } });
});

t.test('peer messages encode to the expected bytes', async (t) => {
  const a = 'aa'.repeat(16);
  const accept = {
    type: 'accept',
    ballot,
    slot: 9,
    value: { type: 'batch', bytes: utf8('x') },
    chosenThrough: 8,
  } as const;
  t.equal(hex(encodePeerMessage(5, accept)), `960505930301c410${a}099202c4017808`);
  t.equal(
    hex(encodePeerMessage(5, { type: 'accepted', ballot, slots: [9, 10] })),
    `940605930301c410${a}92090a`,
  );
  t.equal(hex(encodePeerMessage(0, { type: 'snapshot-gone', snapshotId: 3 })), '93130003');
  t.equal(hex(encodeAs(valueCodec, { type: 'noop' })), '9101');
  t.strictSame(decode(encodeAs(configurationCodec, configuration)), [
    unhex(inc('c')),
    64,
    0,
    [[1, unhex(inc('a')), 0, 'h:1']],
    0,
  ]);
});

t.test('a message that does not match the codec table is rejected', async (t) => {
  const a = 'aa'.repeat(16);
  const peer = (bytes: string) => () => decodePeerFrame(unhex(bytes), () => {});
  for (const [what, bytes] of [
    ['no array', '01'],
    ['a second hello', '97 00 01 c400 01 c0 a0 a0'],
    ['a message of the future', '93 14 01 01'],
    ['a type with the wrong number of fields', '93 01 01 01'],
    ['half a ballot', '94 03 01 92 01 01 01'],
    ['an incarnation of three bytes', '94 03 01 93 01 01 c403000000 01'],
    ['a replica id above 2^31', `94 03 01 93 01 ce80000000 c410${a} 01`],
    ['a value of the future', `96 05 01 93 01 01 c410${a} 01 91 04 01`],
    ['more slots than there can be', `94 06 01 93 01 01 c410${a} dd 00001001`],
    ['a slot list that asks for gigabytes', `94 06 01 93 01 01 c410${a} dd ffffffff`],
    ['a forward of a bad request', '94 0f 01 01 95 02 05 01 c400 00'],
    ['a forward of a bad command', '94 0f 01 01 93 01 05 c402 92ff'],
    ['a batch above its bound', `96 05 01 93 01 01 c410${a} 01 92 02 c6 00ffffff`],
  ] as const) {
    t.throws(peer(bytes), BAD_FRAME, what);
  }
  t.throws(() => decodePeerHello(unhex(`97 00 01 c400 00 c410${a} a0 a0`)), BAD_FRAME, 'replica id 0');
  t.throws(() => decodePeerHello(unhex('93 01 01 01')), BAD_FRAME, 'no hello');
  const hello = encodePeerHello({
    type: 'peer-hello',
    protocolVersion: 1,
    clusterId: '',
    replicaId: 1,
    incarnation: inc('a'),
    address: 'h:1',
    founding: '',
  });
  t.throws(() => decodePeerHello(Buffer.concat([hello, hello])), BAD_FRAME, 'two hellos');
  t.throws(() => decodePeerHello(unhex('93 00 02 c0')), { code: 'KVD_PROTOCOL_VERSION' }, 'another version');
});

t.test('an impossible configuration is refused', async (t) => {
  const refused = (change: Partial<typeof configuration>, what: string) =>
    t.throws(() => reencode(configurationCodec, { ...configuration, ...change }), BAD_FRAME, what);
  refused({ alpha: 0 }, 'alpha 0');
  refused({ alpha: 4_097 }, 'alpha above its bound');
  refused({ members: [] }, 'nobody');
  refused({ members: [member, member] }, 'a member twice');
  refused({ acceptQuorum: 2 }, 'a quorum of more than there are');
  const many = Array.from({ length: 65 }, (_, i) => ({ ...member, replicaId: i + 1 }));
  refused({ members: many }, 'more members than there can be');
  const at = { slot: 1, configuration };
  t.throws(() => reencode(configurationsCodec, [at, at]), BAD_FRAME, 'a slot twice');
});

t.test('identifiers are validated when they are encoded', async (t) => {
  t.throws(() => encodeAs(ballotCodec, { ...ballot, incarnation: 'none' }), { code: 'KVD_INTERNAL' });
});

t.test(
  'a batch round-trips through encoding and decoding, and has the bytes that a MessagePack library writes',
  async (t) => {
    await holds(
      t,
      fc.property(gen.batch, (b) => {
        const bytes = encodeBatch(b);
        assert.deepStrictEqual(decodeBatch(bytes), b);
        assert.deepStrictEqual(peekBatchBallot(bytes), b.ballot);
      }),
    );
    const commands = [
      encodeCommand({ type: 'open-session' }),
      encodeCommand({ type: 'keep-alive', session: 1 }),
    ];
    const ballot = { counter: 7, replicaId: 9 };
    t.strictSame(decode(encodeBatch({ ballot, clusterMs: 10, wallMs: 1_700_000_000_000, commands })), [
      2 ** 48 + 7,
      9,
      10,
      1_700_000_000_000,
      commands,
    ]);
  },
);

t.test('the size limits of a batch are enforced, and malformed batches are rejected', async (t) => {
  const ballot = { counter: 1, replicaId: 1 };
  const full = Array.from({ length: BATCH_COMMANDS_MAX }, () => unhex('9101'));
  const bytes = encodeBatch({ ballot, clusterMs: 0, wallMs: 0, commands: full });
  t.equal(decodeBatch(bytes).commands.length, BATCH_COMMANDS_MAX);
  const tooMany = { ballot, clusterMs: 0, wallMs: 0, commands: [...full, unhex('9101')] };
  t.throws(() => encodeBatch(tooMany), { code: 'KVD_INTERNAL' });
  const tooLong = { ballot, clusterMs: 0, wallMs: 0, commands: [new Uint8Array(BATCH_BYTES_MAX + 1)] };
  t.throws(() => encodeBatch(tooLong), { code: 'KVD_INTERNAL' });
  for (const bad of [
    '',
    '90',
    '9501010101',
    '95 01 01 01 01 dd ffffffff',
    '95 01 01 01 01 91 a161',
    '95 01 01 01 01 90 00',
  ]) {
    t.throws(() => decodeBatch(unhex(bad)), { code: 'KVD_BAD_FRAME' }, bad);
  }
});
