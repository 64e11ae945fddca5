/** Which peer messages bypass queued values on a congested link, and what they contain. */
import type { Message } from '@kvd/paxos';
import { requestBytesHint, requestCodec, responseBytesHint, responseCodec } from '@kvd/store-protocol';
import type { LogRequest, LogResponse } from '@kvd/protocol';
import type { LogDriver } from '../src/log/log-driver.js';
import { LogBuffers } from '../src/log-buffers.js';
import { PeerTraffic } from '../src/peers/peer-traffic.js';
import type { Transport } from '../src/ports.js';
import { PeerCodec } from '../src/wire/peer-codec.js';
import t from 'tap';

const codec = new PeerCodec<LogRequest, LogResponse, never>(
  { requestCodec, responseCodec, requestBytesHint, responseBytesHint },
  {},
);

const WRITE_NUMBER = 7;
const ballot = { counter: 3, replicaId: 1, incarnation: 'a'.repeat(32) };
const heartbeat: Message = {
  type: 'heartbeat',
  ballot,
  round: 1,
  chosenThrough: 5,
  digest: { slot: 0, hash: '0000000000000000' },
};
const vote: Message = { type: 'accepted', ballot, slots: [6] };

/**
 * Sets up a link that is congested or not, and records the messages sent on it: in order (`sent`), and ahead of the
 * queue (`ahead`).
 */
function startTraffic(isLate: boolean) {
  const sent: { readonly writeNumber: number; readonly type: string; readonly message: unknown }[] = [];
  const ahead: typeof sent = [];
  const note = (list: typeof sent, bytes: Uint8Array): boolean => {
    codec.decodeFrame(bytes, ({ writeNumber, message }) =>
      list.push({ writeNumber, type: message.type, message }),
    );
    return true;
  };
  const transport: Partial<Transport> = {
    isBacklogged: () => isLate,
    send: (_to, bytes) => note(sent, bytes),
    sendPriority: (_to, bytes) => note(ahead, bytes),
  };
  const driver = { writeNumber: WRITE_NUMBER } as LogDriver;
  return {
    traffic: new PeerTraffic(
      codec,
      driver,
      transport as Transport,
      new LogBuffers({}),
      () => ({ ballot: { counter: 0, replicaId: 0, incarnation: '' }, appliedThrough: 0 }),
      { mayDelay: () => false },
    ),
    sent,
    ahead,
  };
}

t.test(
  'on a congested link a heartbeat is also sent ahead of the queue, without information about earlier messages',
  async (t) => {
    const { traffic, sent, ahead } = startTraffic(true);
    traffic.transmit([vote, heartbeat, vote].map((message) => ({ to: [2], message })));
    traffic.send(2, heartbeat);
    t.same(
      sent.map(({ type, writeNumber }) => [type, writeNumber]),
      ['accepted', 'heartbeat', 'accepted', 'heartbeat'].map((type) => [type, WRITE_NUMBER]),
      'all keep their order, and tell of the disk',
    );
    const signOfLife = { type: 'heartbeat', writeNumber: 0, message: { ballot, chosenThrough: 0 } };
    t.match(ahead, [signOfLife, signOfLife]);
    t.equal(ahead.length, 2);
  },
);

t.test('nothing is sent ahead of the queue on an uncongested link', async (t) => {
  const { traffic, sent, ahead } = startTraffic(false);
  traffic.transmit([{ to: [2], message: heartbeat }]);
  t.equal(sent.length, 1);
  t.equal(ahead.length, 0);
});
