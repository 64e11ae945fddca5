/** Tests that each event is delivered exactly once and in order, however often a watch resubscribes. */
import type { KvEvent, WatchMessage } from '@kvd/store-protocol';
import * as fc from 'fast-check';
import t from 'tap';
import { type WatchDelivery, WatchPosition } from '../src/watch/watch-position.js';

function put(revision: number, key = 'k'): KvEvent {
  const entry = {
    key: Buffer.from(key),
    value: Buffer.from(String(revision)),
    createRevision: 1,
    modRevision: revision,
    version: 1,
    lease: 0,
  };
  return { type: 'put', entry, previous: null };
}

function events(previous: number, revision: number, more: boolean, ...all: KvEvent[]): WatchMessage {
  return { type: 'events', previous, revision, more, events: all };
}

function take(position: WatchPosition, message: WatchMessage): WatchDelivery | null | 'broken' {
  if (message.type === 'ended') throw new Error('an end is for the subscription');
  return position.accept(message);
}

t.test('a watch without a start revision begins at the revision that the replica reports', async (t) => {
  const position = new WatchPosition(0);
  t.equal(position.subscribe(), 0);
  t.equal(position.startRevision, undefined);
  t.equal(take(position, { type: 'created', revision: 7 }), null);
  t.equal(position.startRevision, 7);
  t.match(take(position, events(7, 9, false, put(8), put(9))), { previousRevision: 7, revision: 9 });
  t.equal(position.subscribe(), 10);
});

t.test('a message that is not contiguous with the previous one is not delivered', async (t) => {
  const position = new WatchPosition(5);
  position.subscribe();
  take(position, { type: 'created', revision: 4 });
  take(position, events(4, 5, false, put(5)));
  t.equal(take(position, events(6, 7, false, put(7))), 'broken', 'revision 6 is missing');
  t.equal(position.subscribe(), 6, 'it is asked for again');
  take(position, { type: 'created', revision: 5 });
  t.match(take(position, events(5, 7, false, put(6), put(7))), { previousRevision: 5, revision: 7 });
});

t.test('a subscription that starts at a revision other than the requested one is broken', async (t) => {
  const position = new WatchPosition(5);
  position.subscribe();
  t.equal(take(position, events(4, 5, false, put(5))), 'broken');
  t.equal(take(position, { type: 'created', revision: 5 }), 'broken');
  t.equal(take(position, { type: 'created', revision: 4 }), null);
  t.equal(take(position, { type: 'created', revision: 4 }), 'broken');
  t.equal(take(position, events(4, 4, false, put(4))), 'broken', 'events of earlier revisions');
});

t.test('events of a split revision are skipped when they are redelivered', async (t) => {
  const position = new WatchPosition(3);
  position.subscribe();
  take(position, { type: 'created', revision: 2 });
  take(position, events(2, 4, true, put(3), put(4, 'a'), put(4, 'b')));
  t.match(take(position, events(4, 4, true, put(4, 'c'))), { previousRevision: 4, revision: 4, more: true });
  t.equal(position.subscribe(), 4);
  take(position, { type: 'created', revision: 3 });
  t.equal(take(position, events(3, 4, true, put(4, 'a'), put(4, 'b'))), null);
  const rest = take(position, events(4, 5, false, put(4, 'c'), put(4, 'd'), put(5)));
  t.match(rest, { previousRevision: 4, revision: 5, more: false, events: [put(4, 'd'), put(5)] });
  t.equal(position.subscribe(), 6);
});

t.test('a revision that is redelivered with fewer events breaks the subscription', async (t) => {
  const position = new WatchPosition(4);
  position.subscribe();
  take(position, { type: 'created', revision: 3 });
  take(position, events(3, 4, true, put(4, 'a'), put(4, 'b')));
  position.subscribe();
  take(position, { type: 'created', revision: 3 });
  t.equal(take(position, events(3, 5, false, put(4, 'a'), put(5))), 'broken');
});

t.test(
  'progress messages advance the position of an idle watch, so that it stays above the compaction revision',
  async (t) => {
    const position = new WatchPosition(1);
    position.subscribe();
    take(position, { type: 'created', revision: 0 });
    take(position, { type: 'progress', revision: 900, behind: false });
    t.equal(position.subscribe(), 901);
    take(position, { type: 'created', revision: 900 });
    take(position, { type: 'progress', revision: 20, behind: false });
    t.equal(position.subscribe(), 901, 'a replica that is behind does not move the position back');
    take(position, { type: 'created', revision: 900 });
    t.match(take(position, events(900, 950, false, put(950))), { previousRevision: 0, revision: 950 });
  },
);

/**
 * A random history, from which a replica's messages are generated: split at arbitrary points, with progress messages in
 * between.
 */
const history = fc.array(fc.integer({ min: 0, max: 4 }), { minLength: 1, maxLength: 12 });

t.test(
  'across any splits and resubscriptions, every event is delivered once, in order and without gaps',
  async (t) => {
    await fc.assert(
      fc.property(history, fc.array(fc.nat(), { minLength: 1, maxLength: 40 }), (sizes, choices) => {
        const all = sizes.flatMap((size, i) => Array.from({ length: size }, (_, k) => put(i + 1, `k${k}`)));
        const last = sizes.length;
        const position = new WatchPosition(1);
        const got: KvEvent[] = [];
        let chain = 0;
        let choice = 0;
        const choose = (below: number) => (choices[choice++ % choices.length] ?? 0) % below;
        for (let subscription = 0; got.length < all.length; subscription++) {
          const from = position.subscribe();
          let rest = all.filter((event) => revisionOf(event) >= from);
          let told = from - 1;
          take(position, { type: 'created', revision: told });
          // The last subscription is not interrupted, so that the test ends.
          let messages = subscription > 20 ? Number.POSITIVE_INFINITY : choose(4);
          for (; rest.length > 0 && messages > 0; messages--) {
            const count = 1 + choose(Math.min(5, rest.length));
            const part = rest.slice(0, count);
            rest = rest.slice(count);
            const revision = revisionOf(part.at(-1));
            const more = rest.length > 0 && revisionOf(rest[0]) === revision;
            const portion = take(position, events(told, revision, more, ...part));
            told = revision;
            if (portion === 'broken') throw new Error('it was told all there is');
            if (portion === null) continue;
            if (portion.previousRevision !== chain)
              throw new Error(`${portion.previousRevision} is not ${chain}`);
            chain = portion.revision;
            got.push(...portion.events);
            if (!more && choose(3) === 0) take(position, { type: 'progress', revision, behind: false });
          }
        }
        t.same(got, all);
        if (position.subscribe() > last + 1) throw new Error('it went beyond the end');
      }),
      { numRuns: 300 },
    );
  },
);

function revisionOf(event: KvEvent | undefined): number {
  return event?.type === 'put' ? event.entry.modRevision : 0;
}
