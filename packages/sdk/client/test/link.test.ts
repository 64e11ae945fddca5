/** Tests liveness detection: when a silent replica is pinged, and when it is considered dead. */
import type { Request, WatchRequest } from '@kvd/store-protocol';
import t from 'tap';
import { Link } from '../src/connection/link.js';

const request: WatchRequest = {
  from: Buffer.from('a'),
  to: Buffer.from('b'),
  fromRevision: 0,
  previous: false,
};
const target = { onMessage: () => undefined };

interface Scene {
  readonly link: Link;
  readonly sent: Request[];
  readonly alive: (nowMs: number) => boolean;
  /** What the link's socket reports. */
  readonly line: { isMoving: boolean };
}

function setUp(): Scene {
  const link = new Link('a:1', 'any', 0);
  const sent: Request[] = [];
  const line = { isMoving: false };
  link.attach({
    send: (_id, asked) => sent.push(asked),
    watch: () => undefined,
    unwatch: () => undefined,
    isTransferring: () => line.isMoving,
    close: () => undefined,
    whenClosed: Promise.resolve(),
  });
  link.welcome = {
    type: 'welcome',
    protocolVersion: 1,
    clusterId: '',
    replicaId: 1,
    leaderId: 1,
    members: [],
  };
  return { link, sent, alive: (nowMs) => link.checkLiveness(nowMs, () => 99), line };
}

t.test('a replica may be silent while nothing is expected of it', async (t) => {
  const { link, sent, alive } = setUp();
  t.ok(alive(1_000_000));
  t.notOk(link.isSilent(1_000_000));
  t.equal(sent.length, 0);
});

t.test('a replica that sends no watch progress is pinged, and then considered dead', async (t) => {
  const { link, sent, alive } = setUp();
  link.watch(1, request, target);
  t.ok(alive(14_999));
  t.notOk(link.isSilent(14_999));
  t.equal(sent.length, 0);
  t.ok(link.isSilent(15_000));
  t.ok(alive(15_000), 'asked');
  t.match(sent, [{ type: 'get', consistency: 'stale' }]);
  t.ok(alive(15_999));
  t.notOk(alive(16_000), 'no answer');
});

t.test('progress messages and ping responses count as signs of liveness', async (t) => {
  const { link, sent, alive } = setUp();
  link.watch(1, request, target);
  t.equal(link.targetOfWatchMessage(1, 10_000), target);
  t.ok(alive(24_999));
  t.equal(sent.length, 0);
  t.ok(alive(25_000));
  link.recordActivity(25_100);
  t.ok(alive(26_500));
  t.notOk(link.isSilent(26_500));
  link.unwatch(1);
  t.equal(link.targetOfWatchMessage(1, 27_000), undefined, 'a later message has no receiver');
  t.ok(alive(1_000_000));
});

t.test('a replica may be silent while a large message is in transit', async (t) => {
  const { link, sent, alive, line } = setUp();
  link.watch(1, request, target);
  line.isMoving = true;
  for (let nowMs = 0; nowMs <= 60_000; nowMs += 1_000) t.ok(alive(nowMs));
  t.equal(link.lastProgressMs, 60_000);
  t.equal(sent.length, 0);
  line.isMoving = false;
  t.ok(alive(75_000), 'asked');
  link.onTransferProgress(75_900);
  t.ok(alive(76_100), 'a pong reports a message that is arriving');
  t.ok(alive(90_900), 'asked again');
  t.notOk(alive(91_900), 'no answer');
});
