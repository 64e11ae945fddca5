import { decodeAs, encodeAs, MsgpackReader, MsgpackWriter, VALUE_BYTES_MAX } from '@kvd/protocol';
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import t from 'tap';
import { encodeCommand } from '../src/commands/command-codec.js';
import type { Entry } from '../src/commands/commands.js';
import { leaseNumber } from '../src/commands/lease-id.js';
import {
  encodeClientHello,
  encodeRequest,
  encodeResponse,
  encodeUnwatch,
  encodeWatch,
  encodeWatchMessage,
  encodeWelcome,
} from '../src/requests/frame-codec.js';
import { eventBytes, noteCodec, type WatchMessage } from '../src/requests/history.js';
import { CLIENT_FRAME_BYTES_MAX, KEY_BYTES_MAX } from '../src/index.js';
import { type Response, responseCodec } from '../src/requests/responses.js';
import { clientItems, hex, holds, serverItems, unhex, utf8 } from './frames.js';
import * as gen from './arbitraries.js';

const BAD_FRAME = { code: 'KVD_BAD_FRAME' };
t.test('requests and responses that share a message are decoded one by one', async (t) => {
  await holds(
    t,
    fc.property(gen.clientHello, fc.array(gen.request), (hello, requests) => {
      const frame = Buffer.concat([
        encodeClientHello(hello),
        ...requests.map((r, i) => encodeRequest(i + 1, r)),
      ]);
      assert.deepStrictEqual(clientItems(frame), [
        ['hello', hello],
        ...requests.map((r, i) => ['request', i + 1, r]),
      ]);
    }),
  );
  await holds(
    t,
    fc.property(gen.welcome, fc.array(gen.response), (welcome, responses) => {
      const frame = Buffer.concat([encodeWelcome(welcome), ...responses.map((r, i) => encodeResponse(i, r))]);
      assert.deepStrictEqual(serverItems(frame), [
        ['welcome', welcome],
        ...responses.map((r, i) => ['response', i, r]),
      ]);
    }),
  );
});

t.test('watches and watch messages round-trip when mixed with requests and responses', async (t) => {
  await holds(
    t,
    fc.property(fc.array(gen.watchRequest), gen.request, (watches, request) => {
      const frame = Buffer.concat([
        ...watches.map((w, i) => encodeWatch(i + 1, w)),
        encodeRequest(1, request),
        encodeUnwatch(1),
      ]);
      assert.deepStrictEqual(clientItems(frame), [
        ...watches.map((w, i) => ['watch', i + 1, w]),
        ['request', 1, request],
        ['unwatch', 1],
      ]);
    }),
  );
  await holds(
    t,
    fc.property(fc.array(gen.watchMessage), gen.response, (messages, response) => {
      const frame = Buffer.concat([
        ...messages.map((m, i) => encodeWatchMessage(i + 1, m)),
        encodeResponse(1, response),
      ]);
      assert.deepStrictEqual(serverItems(frame), [
        ...messages.map((m, i) => ['told', i + 1, m]),
        ['response', 1, response],
      ]);
    }),
  );
  const types = new Set((await fc.sample(gen.watchMessage, { numRuns: 200 })).map(({ type }) => type));
  t.strictSame([...types].sort(), ['created', 'ended', 'events', 'progress'], 'all types are generated');
});

t.test('revision notes round-trip through encoding and decoding', async (t) => {
  await holds(
    t,
    fc.property(gen.note, (note) => {
      const writer = new MsgpackWriter();
      writer.begin();
      noteCodec.write(writer, note);
      const reader = new MsgpackReader(writer.finish());
      assert.deepStrictEqual(noteCodec.read(reader), note);
      reader.end('note');
    }),
  );
});

t.test('an event with the largest key, value and previous value fits in one message', async (t) => {
  const largest = {
    key: new Uint8Array(KEY_BYTES_MAX),
    value: new Uint8Array(VALUE_BYTES_MAX),
    createRevision: Number.MAX_SAFE_INTEGER,
    modRevision: Number.MAX_SAFE_INTEGER,
    version: Number.MAX_SAFE_INTEGER,
    lease: Number.MAX_SAFE_INTEGER,
  };
  const events = [{ type: 'put' as const, entry: largest, previous: largest }];
  const told = encodeWatchMessage(9, { type: 'events', previous: 1, revision: 2, more: false, events });
  t.ok(told.length <= CLIENT_FRAME_BYTES_MAX, `${told.length} bytes`);
  t.ok(
    eventBytes(events[0] ?? assert.fail()) >= 2 * (KEY_BYTES_MAX + VALUE_BYTES_MAX),
    'eventBytes() counts them',
  );
});

t.test('the longest key can be watched, a longer one cannot', async (t) => {
  const from = new Uint8Array(KEY_BYTES_MAX).fill(0x61);
  const request = { from, to: Uint8Array.of(...from, 0), fromRevision: 0, previous: false };
  t.strictSame(clientItems(encodeWatch(1, request)), [['watch', 1, request]]);
  const longer = { ...request, from: request.to };
  t.strictSame(clientItems(encodeWatch(1, longer)), [['invalid watch', 1, 'KVD_TOO_LARGE']]);
});

t.test('frames encode to the expected bytes', async (t) => {
  const hello = { type: 'client-hello', protocolVersion: 1, clusterId: '', name: 'me' } as const;
  t.equal(hex(encodeClientHello(hello)), '940101c400a26d65');
  const command = encodeCommand({ type: 'open-session' });
  t.equal(hex(encodeRequest(7, { type: 'mutate', timeoutMs: 1_000, command })), '9302079301cd03e8c4029101');
  const get = { type: 'get', timeoutMs: 5, consistency: 'stale', key: utf8('a'), revision: 3 } as const;
  t.equal(hex(encodeRequest(8, get)), '93020895020501c4016103');
  t.equal(
    hex(encodeResponse(7, { type: 'result', result: { type: 'put', revision: 12 } })),
    '930207920192010c',
  );
  t.equal(hex(encodeResponse(8, { type: 'entry', entry: null, revision: 12 })), '9302089302c00c');
  const entry = {
    key: utf8('a'),
    value: utf8('1'),
    createRevision: 2,
    modRevision: 3,
    version: 4,
    lease: 5,
  };
  t.equal(
    hex(encodeResponse(8, { type: 'entry', entry, revision: 12 })),
    '930208930296c40161c40131020304050c',
  );
  const watch = { from: utf8('a'), to: utf8('b'), fromRevision: 7, previous: true };
  t.equal(hex(encodeWatch(9, watch)), '960309c40161c4016207c3');
  t.equal(hex(encodeUnwatch(9)), '920409');
  const told = (message: WatchMessage) => hex(encodeWatchMessage(9, message));
  t.equal(told({ type: 'created', revision: 6 }), '930309920106');
  const deleted = { type: 'delete', key: utf8('a'), modRevision: 8, previous: entry } as const;
  const events = [{ type: 'put', entry, previous: null } as const, deleted];
  t.equal(
    told({ type: 'events', previous: 6, revision: 8, more: true, events }),
    '93030995020608c3929301 96c40161c4013102030405 c0 9402c4016108 96c40161c4013102030405'.replaceAll(
      ' ',
      '',
    ),
  );
  t.equal(told({ type: 'progress', revision: 8, behind: false }), '930309930308c2');
  t.equal(
    told({ type: 'ended', code: 'KVD_COMPACTED', message: 'no', resumeRevision: 9 }),
    '930309940408a26e6f09',
  );
});

t.test(
  'an invalid request is reported with its error, and the following requests are still decoded',
  async (t) => {
    const good = encodeRequest(3, {
      type: 'get',
      timeoutMs: 5,
      consistency: 'stale',
      key: utf8('a'),
      revision: 0,
    });
    const items = (middle: string) => clientItems(Buffer.concat([good, unhex(middle), good])).slice(1, -1);
    t.strictSame(items('93 02 09 95 02 05 01 c400 00'), [['invalid', 9, 'KVD_BAD_REQUEST']], 'an empty key');
    t.strictSame(items(`93 02 09 95 02 05 01 c51001${'00'.repeat(4_097)} 00`), [
      ['invalid', 9, 'KVD_TOO_LARGE'],
    ]);
    t.strictSame(
      items('93 02 09 95 02 ce ffffffff 01 c40161 00'),
      [['invalid', 9, 'KVD_BAD_REQUEST']],
      'a timeout of years',
    );
    t.strictSame(
      items('93 02 09 95 02 05 02 c40161 00'),
      [['invalid', 9, 'KVD_BAD_REQUEST']],
      'a third consistency',
    );
    t.strictSame(
      items('93 02 09 93 01 05 c402 92ff'),
      [['invalid', 9, 'KVD_BAD_REQUEST']],
      'an invalid command',
    );
    t.strictSame(
      items('93 02 09 94 02 05 01 c40161'),
      [['invalid', 9, 'KVD_BAD_REQUEST']],
      'a get of an older format',
    );
    t.strictSame(
      items('93 02 09 97 05 05 00 c400 c400 91 01 00'),
      [['invalid', 9, 'KVD_BAD_REQUEST']],
      'half a position',
    );
    t.strictSame(items('93 02 09 81 a161 92 01 c0'), [['invalid', 9, 'KVD_BAD_REQUEST']], 'a map');
    t.strictSame(items('93 02 09 cb 3ff0000000000000'), [['invalid', 9, 'KVD_BAD_REQUEST']], 'a float');
    t.strictSame(items('93 02 09 91 63'), [['invalid', 9, 'KVD_BAD_REQUEST']], 'a request of the future');
    t.strictSame(
      items('96 03 07 c40161 c40162 00 01'),
      [['invalid watch', 7, 'KVD_BAD_REQUEST']],
      'a watch that says 1 for true',
    );
    const many = Buffer.concat(Array.from({ length: 257 }, () => unhex('93 02 09 c0')));
    t.throws(() => clientItems(many), BAD_FRAME, 'hundreds of them end the connection');
  },
);

t.test('malformed frames are rejected', async (t) => {
  for (const [what, bytes] of [
    ['no array', '01'],
    ['half an item', '93 02 09 94 02 05'],
    ['an item of the future', '93 09 09 c0'],
    ['request id 0', '93 02 00 91 63'],
    ['a negative request id', '93 02 ff 91 63'],
    ['a request with a field too many', '94 02 09 91 63 c0'],
    ['a header that asks for gigabytes', '93 02 09 dd ffffffff'],
    ['a watch with id 0', '96 03 00 c40161 c40162 00 c2'],
    ['a watch with a field too few', '95 03 01 c40161 c40162 00'],
    ['an unwatch of nothing', '92 04 00'],
    ['a hello without a name', '93 01 01 c400'],
    ['a cluster id of three bytes', '94 01 01 c403000000 a0'],
    ['a name that is a number', '94 01 01 c400 05'],
    ['a name that is a list', '94 01 01 c400 90'],
    ['a name that is not UTF-8', '94 01 01 c400 a2c328'],
    ['a name that ends within a character', '94 01 01 c400 a1c3'],
    ['a cluster id that is text', '94 01 01 a0 a0'],
    ['a name of a kilobyte', `94 01 01 c400 da0400${'61'.repeat(1_024)}`],
  ] as const) {
    t.throws(() => clientItems(unhex(bytes)), BAD_FRAME, what);
  }
  for (const bad of [
    '01',
    '93 02 09',
    '93 02 09 9105',
    '93 05 01 c0',
    '93 06 09 c0',
    '97 05 01 c400 01 01 dd ffffffff c2',
    '97 05 01 c400 01 01 91 94 01 01 00 a0 c2',
    '97 05 01 c400 01 01 91 91 01 c2',
    '97 05 01 c400 01 01 91 c0 c2',
    '97 05 01 c400 ff 01 90 c2',
    '97 05 01 c400 cb3ff8000000000000 01 90 c2',
    `97 05 01 c400 01 01 dc 0101${' 94 01 a0 00 a0'.repeat(257)} c2`,
    `97 05 01 c400 01 01 ${'91'.repeat(1_000_000)} c0 c2`,
    '93 03 00 92 01 01',
    '93 03 01 92 05 01',
    '93 03 01 93 01 01 01',
    '93 03 01 95 02 01 02 c2 dd ffffffff',
    '93 03 01 95 02 01 02 c2 91 92 01 c0',
    '93 03 01 95 02 01 02 c2 91 93 03 c0 c0',
    '93 03 01 94 04 ccff a0 01',
    '93 02 09 95 06 91 92 01 c0 c0 01 01',
    '93 02 09 94 05 91 94 01 01 01 dd ffffffff c2 01',
  ]) {
    t.throws(() => serverItems(unhex(bad)), BAD_FRAME, bad.slice(0, 80));
  }
});

t.test('a different protocol version is detected, whatever follows the version number', async (t) => {
  t.throws(() => clientItems(unhex('93 01 02 c0')), { code: 'KVD_PROTOCOL_VERSION' });
  t.throws(() => serverItems(unhex('93 05 07 c0')), { code: 'KVD_PROTOCOL_VERSION' });
});

t.test('a long name in a hello is truncated at a character boundary', async (t) => {
  const hello = { type: 'client-hello', protocolVersion: 1, clusterId: '' } as const;
  const name = (length: number) => encodeClientHello({ ...hello, name: 'é'.repeat(length) });
  t.equal(hex(name(200)), hex(name(128)));
  const half = encodeClientHello({ ...hello, name: 'a\uD800' });
  t.strictSame(clientItems(half), [['hello', { ...hello, name: 'a\uFFFD' }]], 'half a character is replaced');
});

t.test(
  'messages between replicas carry the 64-bit lease id, and clients receive the lease number',
  async (t) => {
    const leaseId = 2n ** 62n + 5n;
    const lease = leaseNumber(leaseId);
    t.equal(lease, 2 ** 52 + 5);
    t.equal(leaseNumber(2n ** 53n - 1n), Number.MAX_SAFE_INTEGER, 'a short id is the number');
    const short = { key: utf8('a'), value: utf8('1'), createRevision: 1, modRevision: 1, version: 1, lease };
    const page = (entry: Entry): Response => {
      const one = { lease, ttlMs: 5, remainingMs: 4, keys: [], ...(entry.leaseId && { leaseId }) };
      return entry.version > 1
        ? { type: 'leases', leases: [one], more: false, revision: 1 }
        : { type: 'page', entries: [entry], count: 1, next: null, revision: 1 };
    };
    for (const entry of [short, { ...short, version: 2 }]) {
      const told = page({ ...entry, leaseId });
      assert.deepStrictEqual(decodeAs(responseCodec, encodeAs(responseCodec, told), 'response'), told);
      assert.deepStrictEqual(serverItems(Buffer.from(encodeResponse(1, told))), [
        ['response', 1, page(entry)],
      ]);
    }
  },
);
