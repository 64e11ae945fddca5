/** Tests when an instance of a replicated object writes a snapshot, and when it leaves that to other instances. */
import { setImmediate as endOfTurn } from 'node:timers/promises';
import type { TxnParts } from '@kvd/store-protocol';
import t from 'tap';
import { Entry } from '../src/entry.js';
import { ObjectSnapshotter } from '../src/replicate/snapshotter.js';
import { ObjectStateMachine } from '../src/replicate/machine.js';
import { type SnapshotManifest, ObjectKeys } from '../src/replicate/object-keys.js';

const places = new ObjectKeys('x');
const machine = ObjectStateMachine.create(() => null, {}, 1);

function entryOf(key: string, value: string): Entry {
  const parts = { createRevision: 7, modRevision: 7, version: 1, lease: 1 };
  return new Entry({ key: Buffer.from(key), value: Buffer.from(value), ...parts });
}

/**
 * Sets up the only instance, 'me', against a stub cluster in which every request succeeds. `wrote(key)` returns how
 * many times a transaction wrote the key.
 */
function setUp(through: number) {
  const manifest: SnapshotManifest = { id: 'old', through, parts: 1, bytes: 1, hash: '' };
  const done: string[] = [];
  const writes = {
    put: () => Promise.resolve({ revision: 8 }),
    deleteRange: () => Promise.resolve({ revision: 8, deleted: 0 }),
    transact({ success }: TxnParts) {
      for (const each of success)
        done.push(each.type === 'put' ? Buffer.from(each.key).toString() : each.type);
      return Promise.resolve({ revision: 8, succeeded: true, results: [] });
    },
  };
  const me = entryOf(`${places.instances}me`, '1');
  const copies = { signal: new AbortController().signal, entries: () => [me], get: () => me };
  const log = { get: () => entryOf(places.manifest, JSON.stringify(manifest)) };
  const parts = [{ writes }, places, { id: 'me' }, copies, log] as unknown;
  const caretaker = new ObjectSnapshotter(...(parts as ConstructorParameters<typeof ObjectSnapshotter>));
  return { caretaker, head: manifest, wrote: (what: string) => done.filter((each) => each === what).length };
}

t.test('a snapshot never replaces a newer one', async (t) => {
  const { caretaker, wrote } = setUp(2_000);
  caretaker.onSnapshotMarker(1_000, 'me', machine);
  await endOfTurn();
  t.equal(wrote(places.manifest), 0, 'the entries between them are trimmed');
  caretaker.onSnapshotMarker(3_000, 'me', machine);
  await endOfTurn();
  t.equal(wrote(places.manifest), 1);
});

t.test('a large state is saved only when the log has grown in proportion', async (t) => {
  const { caretaker, head, wrote } = setUp(0);
  for (const marks of [0, 0, 1]) {
    for (let i = 0; i < 1_000; i += 1) caretaker.countAppliedEntry(100);
    await caretaker.saveIfDue({ ...head, bytes: 1_000_000 });
    t.equal(wrote('append'), marks);
  }
});

t.test('an instance that skipped its own snapshot marker still takes later snapshots', async (t) => {
  const { caretaker, head: manifest, wrote } = setUp(0);
  const countThousand = async (): Promise<void> => {
    for (let i = 0; i < 1_000; i += 1) caretaker.countAppliedEntry(1);
    await caretaker.saveIfDue(manifest);
  };
  await countThousand();
  t.equal(wrote('append'), 1, 'a mark');
  await countThousand();
  t.equal(wrote('append'), 1, 'one mark at a time');
  caretaker.onSnapshotLoaded();
  await caretaker.saveIfDue(manifest);
  t.equal(wrote('append'), 1, 'a snapshot was just made');
  await countThousand();
  t.equal(wrote('append'), 2);
});
