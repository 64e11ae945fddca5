/** Tests that a consumer of a mirror's changes converges to the mirror's contents, however slowly it reads. */
import * as fc from 'fast-check';
import t from 'tap';
import { MirrorCache } from '../src/mirror/mirror-cache.js';
import { LatestChanges } from '../src/mirror/latest-changes.js';
import { WatchEvent } from '../src/watch/watch-event.js';

const KEYS = 5;
/** Puts or deletes a key, or lets the reader consume one change. */
const step = fc.oneof(
  fc.record({ type: fc.constantFrom('put' as const, 'delete' as const), key: fc.nat(KEYS - 1) }),
  fc.constant({ type: 'take' as const, key: 0 }),
);

function event(type: 'put' | 'delete', key: Uint8Array, modRevision: number): WatchEvent {
  if (type === 'delete') return new WatchEvent({ type, key, modRevision, previous: null });
  const value = Buffer.from(String(modRevision));
  const entry = { key, value, createRevision: modRevision, modRevision, version: 1, lease: 0 };
  return new WatchEvent({ type, entry, previous: null });
}

t.test(
  'a slow reader gets the latest state of each key, with a backlog of at most one change per key',
  async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
        const changes = new LatestChanges();
        const copy = new MirrorCache((name, before, entry) => changes.record(name, before, entry));
        const reader = new Map<string, string>();
        const take = (): boolean => {
          const change = changes.take();
          if (change?.entry === undefined) reader.delete(change?.key ?? '');
          else reader.set(change.key, change.entry.text());
          return change !== undefined;
        };
        steps.forEach(({ type, key }, i) => {
          if (type === 'take') take();
          else copy.advance([event(type, Buffer.from(`k${key}`), i + 1)], i + 1);
        });
        let left = 0;
        while (take()) left += 1;
        const isEqual = copy.all().every((entry) => reader.get(entry.key) === entry.text());
        return left <= KEYS && isEqual && reader.size === copy.size;
      }),
    );
  },
);

t.test('a key created and deleted between two reads is not buffered for the reader', async (t) => {
  const changes = new LatestChanges();
  const copy = new MirrorCache((name, before, entry) => changes.record(name, before, entry));
  for (let i = 0; i < 3; i += 1) {
    copy.advance([event('put', Buffer.from(`k${i}`), 2 * i + 1)], 2 * i + 1);
    copy.advance([event('delete', Buffer.from(`k${i}`), 2 * i + 2)], 2 * i + 2);
  }
  t.equal(changes.take(), undefined);
});
