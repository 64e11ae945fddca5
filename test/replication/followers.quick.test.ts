/**
 * A follower never returns data older than what the client has already seen: its responses wait until its own state has
 * caught up, and it gets the current revision for a new watch from the leader. Time is advanced manually, so nothing
 * here depends on a heartbeat.
 */
import type { ReplicaId } from '@kvd/paxos';
import {
  type Command,
  encodeCommand,
  KvdError,
  type KvEvent,
  NO_ORIGIN,
  INTERNAL_TOKEN,
  type Request,
  type Response,
  tokenIdOf,
  type WatchMessage,
} from '@kvd/store-protocol';
import { decodePeerFrame, encodePeerMessage, type PeerMessage } from '@kvd/store-service';
import { test } from 'tap';
import { startWithRoles } from './support/cluster-roles.js';
import type { ManualCluster, PendingResponse } from './support/manual-cluster.js';

const bytes = (text: string): Uint8Array => Buffer.from(text);
const put = (value: string, key = 'k'): Command => ({
  type: 'put',
  origin: NO_ORIGIN,
  key: bytes(key),
  value: bytes(value),
});

interface Scene {
  readonly cluster: ManualCluster;
  readonly leader: ReplicaId;
  readonly follower: ReplicaId;
  readonly other: ReplicaId;
}

async function start(): Promise<Scene> {
  const { cluster, leader, follower, third: other } = await startWithRoles();
  return { cluster, leader, follower, other };
}

/** Returns the response without advancing time. */
function atOnce(cluster: ManualCluster, answer: PendingResponse): PendingResponse['response'] {
  cluster.settle();
  return answer.response;
}

function get(consistency: 'stale' | 'linearizable', revision = 0): Request {
  return { type: 'get', timeoutMs: 1_000, consistency, key: bytes('k'), revision };
}

function valueOf(response: PendingResponse['response']): string | null {
  return response?.type === 'entry' && response.entry ? Buffer.from(response.entry.value).toString() : null;
}

class Watch {
  readonly messages: WatchMessage[] = [];
  readonly bufferedBytes = 0;

  constructor(
    private readonly cluster: ManualCluster,
    private readonly at: ReplicaId,
  ) {}

  open(watchId = 1, fromRevision = 0): this {
    const range = { from: bytes('k'), to: bytes('l') };
    this.cluster.at(this.at).replica.watch(this, watchId, { ...range, fromRevision, previous: false });
    return this;
  }

  notify(_watchId: number, message: WatchMessage): void {
    this.messages.push(message);
  }

  get values(): string[] {
    const events = this.messages.flatMap<KvEvent>((message) =>
      message.type === 'events' ? message.events : [],
    );
    return events.map((event) => (event.type === 'put' ? Buffer.from(event.entry.value).toString() : '-'));
  }
}

/** The types of the requests that a frame forwards. */
function requestsIn(frame: Uint8Array): Request['type'][] {
  const types: Request['type'][] = [];
  decodePeerFrame(frame, ({ message }) => 'request' in message && types.push(message.request.type));
  return types;
}

/** The types of the messages in a frame. */
function typesIn(frame: Uint8Array): PeerMessage['type'][] {
  const types: PeerMessage['type'][] = [];
  decodePeerFrame(frame, ({ message }) => types.push(message.type));
  return types;
}

test('a client reads its own writes at a follower, even with a stale read', async (t) => {
  const { cluster, follower } = await start();
  for (const value of ['1', '2', '3']) {
    t.match(atOnce(cluster, cluster.mutate(follower, put(value))), { type: 'result' });
    t.equal(valueOf(atOnce(cluster, cluster.request(follower, get('stale')))), value);
  }
});

test('a follower has applied whatever it relays from the leader: reads, compactions, rejections', async (t) => {
  const { cluster, leader, follower } = await start();
  for (const value of ['1', '2', '3']) atOnce(cluster, cluster.mutate(leader, put(value)));
  t.equal(valueOf(atOnce(cluster, cluster.request(follower, get('linearizable')))), '3');
  t.equal(valueOf(atOnce(cluster, cluster.request(follower, get('stale')))), '3');

  const revision = cluster.at(leader).replica.status().revision;
  t.match(atOnce(cluster, cluster.mutate(follower, { type: 'compact', revision })), { type: 'result' });
  t.match(atOnce(cluster, cluster.request(follower, get('stale', revision - 1))), { code: 'KVD_COMPACTED' });
  const watch = new Watch(cluster, follower).open(1, revision - 1);
  t.match(watch.messages, [{ type: 'ended', code: 'KVD_COMPACTED' }]);

  atOnce(cluster, cluster.mutate(leader, put('word')));
  const add = { type: 'add', key: bytes('k'), delta: 1n } as const;
  const txn = { type: 'txn', origin: NO_ORIGIN, compares: [], success: [add], failure: [] } as const;
  t.match(atOnce(cluster, cluster.mutate(follower, txn)), { result: { code: 'KVD_NOT_AN_INTEGER' } });
  t.equal(valueOf(atOnce(cluster, cluster.request(follower, get('stale')))), 'word');
});

test("a follower that cannot learn the chosen value in time relays the leader's response", async (t) => {
  const { cluster, follower } = await start();
  cluster.onFrame = (to, frame) =>
    to === follower && typesIn(frame).some((type) => type === 'accept' || type === 'chosen')
      ? new Uint8Array(0)
      : frame;
  const answer = cluster.mutate(follower, put('late'), 2_000);
  cluster.advance(1_000);
  t.equal(answer.response, null, 'it waits for the value');
  cluster.advance(2_000);
  t.match(answer.response, { type: 'result', result: { type: 'put' } });
});

test('a watch from the current revision starts after all acknowledged writes, whichever replica acknowledged them', async (t) => {
  const { cluster, leader, follower, other } = await start();
  for (const [i, at] of [leader, other, follower].entries()) {
    t.match(atOnce(cluster, cluster.mutate(at, put(`before ${i}`))), { type: 'result' });
    const watch = new Watch(cluster, follower).open();
    cluster.mutate(follower, put(`after ${i}`));
    cluster.settle();
    t.strictSame(
      watch.values,
      [`after ${i}`],
      'the put that follows the watch at once is told, the one before is not',
    );
  }
});

test('watches that are opened together share one request to the leader', async (t) => {
  const { cluster, follower } = await start();
  let asked = 0;
  cluster.onFrame = (_to, frame) => {
    asked += typesIn(frame).filter((type) => type.startsWith('forward')).length;
    return frame;
  };
  const watches = Array.from({ length: 100 }, (_, i) => new Watch(cluster, follower).open(i));
  cluster.settle();
  t.equal(asked, 2, 'a question and its answer');
  t.ok(watches.every(({ messages }) => messages[0]?.type === 'created'));
});

test('without a leader, a watch waits and then ends with KVD_UNAVAILABLE', async (t) => {
  const { cluster, follower } = await start();
  cluster.isolate(follower);
  cluster.advance(2_000);
  const watch = new Watch(cluster, follower).open();
  cluster.advance(5_000);
  t.strictSame(watch.messages, []);
  cluster.advance(10_000);
  t.match(watch.messages, [{ type: 'ended', code: 'KVD_UNAVAILABLE', resumeRevision: 1 }]);
  t.equal(watch.messages.length, 1);
});

test('a watch that is canceled while it fetches the current revision receives no messages', async (t) => {
  const { cluster, follower } = await start();
  const watch = new Watch(cluster, follower).open();
  cluster.at(follower).replica.unwatch(watch, 1);
  cluster.mutate(follower, put('1'));
  cluster.settle();
  t.strictSame(watch.messages, []);
  t.equal(cluster.at(follower).replica.status().watches, 0);
});

test('a single change reaches the watches of a follower immediately', async (t) => {
  const { cluster, leader, follower, other } = await start();
  const watch = new Watch(cluster, follower).open();
  cluster.advance(200);
  const notices = new Set<ReplicaId>();
  cluster.onFrame = (to, frame) => {
    if (typesIn(frame).includes('notice')) notices.add(to);
    return frame;
  };
  for (const value of ['1', '2', '3']) {
    atOnce(cluster, cluster.mutate(leader, put(value)));
    t.equal(watch.values.at(-1), value);
  }
  // A heartbeat that begins a comparison of states may take the place of a notice.
  t.strictSame([...notices], [follower], `replica ${other}, where nobody waits, gets none`);
});

test('a range deletion gets an immediate response at a follower, too', async (t) => {
  const { cluster, follower } = await start();
  atOnce(cluster, cluster.mutate(follower, put('1')));
  const range = { type: 'delete-range', origin: NO_ORIGIN, from: bytes('a'), to: bytes('z') } as const;
  const answer = cluster.mutate(follower, range);
  for (let turns = 0; turns < 100 && answer.response === null; turns += 1) {
    await new Promise(setImmediate);
    cluster.settle();
  }
  t.match(answer.response, { result: { type: 'deleted', deleted: 1 } });
});

test("a watch does not miss its client's next put, even if the leader dies before it returns the current revision", async (t) => {
  const { cluster, leader, follower, other } = await start();
  atOnce(cluster, cluster.mutate(other, put('before')));
  let isLost = true;
  // The request for the current revision is lost, but the put is not.
  cluster.onFrame = (to, frame) => {
    const isQuestion = to === leader && requestsIn(frame).includes('now');
    return isQuestion && isLost ? new Uint8Array(0) : frame;
  };
  const watch = new Watch(cluster, follower).open();
  const answer = cluster.mutate(follower, put('after'));
  cluster.settle();
  t.match(answer.response, { result: { type: 'put' } });
  t.strictSame(watch.messages, []);
  isLost = false;
  cluster.isolate(leader);
  cluster.until(() => watch.messages.length > 1, cluster.others(leader));
  t.strictSame(watch.values, ['after']);
});

test('watches are created in the order in which they were requested', async (t) => {
  const { cluster, follower } = await start();
  atOnce(cluster, cluster.mutate(follower, put('1')));
  const created: number[] = [];
  const sink = {
    bufferedBytes: 0,
    notify: (id: number, { type }: WatchMessage): void => void (type === 'created' && created.push(id)),
  };
  const range = { from: bytes('k'), to: bytes('l'), previous: false };
  const { replica } = cluster.at(follower);
  for (const [id, fromRevision] of [0, 1, 0, 1].entries())
    replica.watch(sink, id, { ...range, fromRevision });
  cluster.settle();
  t.strictSame(created, [0, 1, 2, 3]);
});

test('a follower that is far behind does not delay responses', async (t) => {
  const { cluster, leader, follower } = await start();
  let isBlind = true;
  cluster.onFrame = (to, frame) =>
    isBlind && to === follower && typesIn(frame).some((type) => type === 'accept' || type === 'chosen')
      ? new Uint8Array(0)
      : frame;
  for (let slot = 0; slot < 1_100; slot += 1) atOnce(cluster, cluster.mutate(leader, put(`${slot}`)));
  t.match(atOnce(cluster, cluster.mutate(follower, put('x'))), { result: { type: 'put' } });
  isBlind = false;
  cluster.advance(2_000);
  t.equal(valueOf(atOnce(cluster, cluster.request(follower, get('stale')))), 'x');
});

test('an internal error in a replica is fatal, and is not mistaken for a bad frame', async (t) => {
  const { cluster, follower } = await start();
  const { replica } = cluster.at(follower);
  replica.log.internals.requests.pump = () => {
    throw new KvdError('KVD_BAD_REQUEST', 'planted');
  };
  const isDefect = (error: unknown): boolean => error instanceof Error && !(error instanceof KvdError);
  const caught = (work: () => void): unknown => {
    try {
      work();
    } catch (error) {
      return error;
    }
    return null;
  };
  const first = caught(() => replica.tick(cluster.nowMs));
  t.ok(isDefect(first) && String(first).includes('planted'), String(first));
  t.ok(isDefect(caught(() => cluster.settle())), 'the owner is told, whoever kept the first one to itself');
});

test('with authentication enabled, requests forwarded by a removed replica are rejected', async (t) => {
  const { cluster, leader, follower: removed } = await start();
  const admin = tokenIdOf('admin');
  const enable = { type: 'auth-enable', origin: NO_ORIGIN, name: 'admin', token: admin } as const;
  t.match(cluster.resultOf(cluster.mutate(leader, enable)), { type: 'done' });
  const answers: Response[] = [];
  cluster.onFrame = (to, frame) => {
    decodePeerFrame(frame, ({ message }) => {
      if (to === removed && message.type === 'forward-answer') answers.push(message.response);
    });
    return frame;
  };
  let forwardId = 1;
  const forward = (): void => {
    const request = { type: 'mutate', timeoutMs: 1_000, command: encodeCommand(put('x')) } as const;
    const asked = {
      type: 'forward-asked',
      forwardId: forwardId++,
      senderId: INTERNAL_TOKEN,
      request,
    } as const;
    const writeNumber = cluster.at(removed).replica.log.internals.logDriver.writeNumber;
    cluster
      .at(leader)
      .replica.onPeerFrame(cluster.at(removed).identity, encodePeerMessage(writeNumber, asked));
    cluster.settle();
  };
  forward();
  t.match(answers.pop(), { type: 'result', result: { type: 'put' } });

  const change = { type: 'remove', replicaId: removed } as const;
  const request = { type: 'members', timeoutMs: 10_000, change, plan: false, force: false } as const;
  const answer: { response: Response | null } = { response: null };
  const reply = (_: number, response: Response): void => {
    answer.response = response;
  };
  cluster.at(leader).replica.request({ reply, token: admin }, 1, request);
  cluster.until(() => answer.response !== null);
  t.match(answer.response, { type: 'members' });
  forward();
  t.match(answers.pop(), { type: 'error', code: 'KVD_UNAVAILABLE' }, 'its clients try another replica');
});

test('a follower that is far behind reports that in its status until it has caught up', async (t) => {
  const { cluster, leader, follower } = await start();
  const status = () => cluster.at(follower).replica.status();
  const write = (slots: number): void => {
    for (let i = 0; i < slots; i += 1) atOnce(cluster, cluster.mutate(leader, put(String(i))));
    cluster.advance(500);
  };
  let isBlind = true;
  cluster.onFrame = (to, frame) =>
    isBlind && to === follower && typesIn(frame).some((type) => type === 'accept' || type === 'chosen')
      ? new Uint8Array(0)
      : frame;
  t.equal(status().catchingUp, undefined);
  write(900);
  t.equal(status().catchingUp, undefined, 'that much is no reason');
  write(200);
  t.match(status(), { ready: true, catchingUp: /^it is 11\d\d slots behind the leader$/ });
  t.equal(cluster.at(leader).replica.status().catchingUp, undefined);
  isBlind = false;
  cluster.until(() => status().catchingUp === undefined);
  t.ok(cluster.at(leader).replica.status().chosenThrough - status().appliedThrough <= 512);
});
