/** Tests what watches send to their client: revisions that arrive in fragments, and how a watch ends. */
import type { Request, Response, WatchMessage, WatchRequest } from '@kvd/store-protocol';
import { NO_TOKEN } from '@kvd/store-protocol';
import type { WatchSink } from '@kvd/store-service';
import { type Test, test } from 'tap';
import { until } from '../../../../test/support/kvd-process.js';
import { FakeReplica } from '../../daemon/test/fake-replica.js';
import { WatchCreateRequest, WatchRequest as WatchRequestMessage } from '../src/codec/kv-messages.js';
import type { Caller, EtcdPorts } from '../src/ports.js';
import { ResponseHeaders } from '../src/services/id-mapping.js';
import type { StreamListener } from '../src/services/method.js';
import { WATCHES } from '../src/services/watch-service.js';
import { EtcdWatch, type WatchResponseBody } from '../src/services/watch.js';

const caller = { userId: NO_TOKEN } as Caller;
const NO_PUT = 0;

function watchWith(
  t: Test,
  fields: object,
): { readonly told: WatchResponseBody[]; readonly tell: (message: WatchMessage) => void } {
  const told: WatchResponseBody[] = [];
  const request = WatchCreateRequest.decode(WatchCreateRequest.encode({ key: Buffer.from('a'), ...fields }));
  const watch = new EtcdWatch(1, request, caller, {
    open: () => undefined,
    respond: (answer) => void told.push(answer),
    abortStream: () => t.fail('it goes on'),
    close: () => t.fail('it goes on'),
  });
  watch.begin(5);
  watch.onMessage({ type: 'created', revision: 4 });
  told.length = 0;
  return { told, tell: (message) => watch.onMessage(message) };
}

function part(type: 'put' | 'delete', more: boolean): WatchMessage {
  const key = Buffer.from('a');
  const entry = { key, value: key, createRevision: 5, modRevision: 5, version: 1, lease: 0 };
  const event =
    type === 'put'
      ? ({ type, entry, previous: null } as const)
      : ({ type, key, modRevision: 5, previous: null } as const);
  return { type: 'events', previous: 4, revision: 5, more, events: [event] };
}

test('the last fragment is sent even if the filters remove all of its events', async (t) => {
  const { told, tell } = watchWith(t, { fragment: true, filters: [NO_PUT] });
  tell(part('put', true));
  t.strictSame(told, [], 'nothing to tell yet');
  tell(part('delete', true));
  tell(part('put', false));
  t.match(told, [
    { fragment: true, events: [{ type: 1 }] },
    { fragment: false, events: [] },
  ]);
});

test('a partly received revision is sent once the rest of it turns out not to concern the watch', async (t) => {
  const { told, tell } = watchWith(t, {});
  tell(part('put', true));
  tell({ type: 'progress', revision: 4, behind: true });
  t.strictSame(told, [], 'more of it may come');
  tell({ type: 'progress', revision: 7, behind: false });
  t.match(told, [{ revision: 5, events: [{ type: 0 }] }]);
});

/** Opens a client's watch stream on a fake replica whose responses the test scripts. */
function streamWith(answerTo: (request: Request) => Promise<Response>): {
  readonly conversation: StreamListener<unknown>;
  readonly told: unknown[];
  /** The watches opened on the replica, each with the sink through which it responds. */
  readonly opened: { readonly sink: WatchSink; readonly id: number; readonly fromRevision: number }[];
} {
  const [told, opened]: [unknown[], { sink: WatchSink; id: number; fromRevision: number }[]] = [[], []];
  const replica = Object.assign(new FakeReplica(), {
    watch: (sink: WatchSink, id: number, { fromRevision }: WatchRequest) =>
      void opened.push({ sink, id, fromRevision }),
  });
  // This replica no longer has the changes made by its compact revision, as after a restart.
  const ports = {
    replica,
    onWatch: () => undefined,
    keyChangesAt: () => Promise.resolve(null),
  } as unknown as EtcdPorts;
  const [method] = WATCHES;
  if (method?.kind !== 'stream') throw new Error('a watch is a stream');
  const answers = {
    bufferedBytes: () => 0,
    send: (answer: unknown) => void told.push(answer),
    end: () => void told.push('end'),
  };
  const asking = {
    ...caller,
    ports,
    headers: new ResponseHeaders(replica),
    replicaClient: { request: answerTo },
  } as unknown as Caller;
  return { conversation: method.open(asking, answers), told, opened };
}

const COMPACTED = { type: 'ended', code: 'KVD_COMPACTED', message: 'it is gone' } as const;
const request = (fields: object): unknown => WatchRequestMessage.decode(WatchRequestMessage.encode(fields));

test('a watch that is canceled while it reads history stays canceled', async (t) => {
  let answer: (response: Response) => void = () => undefined;
  const read = new Promise<Response>((resolve) => (answer = resolve));
  const entry = {
    key: Buffer.from('a'),
    value: Buffer.from('x'),
    createRevision: 5,
    modRevision: 5,
    version: 1,
    lease: 0,
  };
  const { conversation, told, opened } = streamWith(() => read);
  conversation.onMessage(
    request({ create_request: { key: Buffer.from('a'), start_revision: 6, watch_id: 3 } }),
  );
  t.match(opened, [{ fromRevision: 5 }]);
  opened[0]?.sink.notify(opened[0].id, { ...COMPACTED, resumeRevision: 6 });
  conversation.onMessage(request({ cancel_request: { watch_id: 3 } }));
  answer({ type: 'entry', entry, revision: 5 });
  for (let i = 0; i < 5; i += 1) await new Promise(setImmediate);
  t.equal(opened.length, 1, 'the replica is not asked again');
  t.match(told, [
    { watch_id: 3, created: true },
    { watch_id: 3, canceled: true },
  ]);
  t.equal(told.length, 2);
});

test('if the changes of the compact revision are unavailable, only a single key that survived it can be watched from there', async (t) => {
  const key = Buffer.from('a');
  const entry = { key, value: key, createRevision: 2, modRevision: 5, version: 2, lease: 0 };
  const REFUSED = [{ created: true }, { canceled: true, compact_revision: 7 }];
  const cases = [
    [{}, entry, [{ created: true }, { events: [{ type: 0, kv: { mod_revision: 6 } }] }]],
    [{ prev_kv: true }, { ...entry, modRevision: 4 }, [{ created: true }]],
    [{ prev_kv: true }, entry, REFUSED],
    [{ range_end: Buffer.from('b') }, entry, REFUSED],
    [{}, null, REFUSED],
  ] as const;
  for (const [fields, found, expected] of cases) {
    const { conversation, told, opened } = streamWith(async () => ({
      type: 'entry',
      entry: found,
      revision: 5,
    }));
    conversation.onMessage(request({ create_request: { key, start_revision: 6, ...fields } }));
    opened[0]?.sink.notify(opened[0].id, { ...COMPACTED, resumeRevision: 6 });
    await until(() => told.length > 0, 'the watch to be created');
    t.match(told, expected);
    t.equal(told.length, expected.length);
    t.strictSame(
      opened.map(({ fromRevision }) => fromRevision),
      expected === REFUSED ? [5] : [5, 6],
    );
  }
});

test('a watch that starts at a future revision is not notified of a revision that the replica has not reached', (t) => {
  const { conversation, told, opened } = streamWith(() => Promise.reject(new Error('nothing is read')));
  const create_request = { key: Buffer.from('a'), start_revision: 1_000_001, progress_notify: true };
  conversation.onMessage(request({ create_request }));
  opened[0]?.sink.notify(opened[0].id, { type: 'created', revision: 999_999 });
  opened[0]?.sink.notify(opened[0].id, { type: 'progress', revision: 999_999, behind: false });
  t.equal(told.length, 1);
  t.end();
});

test('a watch that is canceled before it has started gets both the created and the canceled response', (t) => {
  const { conversation, told } = streamWith(() => Promise.reject(new Error('nothing is read')));
  conversation.onMessage(request({ create_request: { key: Buffer.from('a'), watch_id: 3 } }));
  conversation.onMessage(request({ cancel_request: { watch_id: 3 } }));
  t.match(told, [{ created: true }, { canceled: true }]);
  t.end();
});

test('a watch below the compaction gets the compact revision, and nothing after that', async (t) => {
  const { conversation, told, opened } = streamWith(() => Promise.reject(new Error('nothing is read')));
  conversation.onMessage(request({ create_request: { key: Buffer.from('a'), start_revision: 3 } }));
  const [watch] = opened;
  watch?.sink.notify(watch.id, { ...COMPACTED, resumeRevision: 6 });
  // kvd's revision 5, through which history is compacted, is revision 6 in the etcd API.
  t.match(told, [{ created: true }, { canceled: true, compact_revision: 6 }]);
  watch?.sink.notify(watch.id, { type: 'events', previous: 5, revision: 6, more: false, events: [] });
  watch?.sink.notify(watch.id, { ...COMPACTED, resumeRevision: 6 });
  t.equal(told.length, 2, 'it is forgotten');
});

test('a watch from etcd revision 1 is canceled as compacted after a compaction at revision 2', (t) => {
  const { conversation, told, opened } = streamWith(() => Promise.reject(new Error('nothing is read')));
  conversation.onMessage(request({ create_request: { key: Buffer.from('a'), start_revision: 1 } }));
  const [watch] = opened;
  watch?.sink.notify(watch.id, { ...COMPACTED, resumeRevision: 2 });
  t.match(told, [{ created: true }, { canceled: true, compact_revision: 2 }]);
  t.end();
});

test('progress requested before a watch has started is reported once it has', async (t) => {
  const { conversation, told, opened } = streamWith(() => Promise.reject(new Error('nothing is read')));
  conversation.onMessage(request({ create_request: { key: Buffer.from('a') } }));
  conversation.onMessage(request({ progress_request: {} }));
  t.strictSame(told, [], 'the replica still asks its leader what now is');
  opened[0]?.sink.notify(opened[0].id, { type: 'created', revision: 4 });
  await until(() => told.length > 1, 'the progress');
  t.match(told, [{ created: true }, { watch_id: -1 }]);
  opened[0]?.sink.notify(opened[0].id, { type: 'progress', revision: 5, behind: false });
  t.equal(told.length, 2, 'and only once');
});
