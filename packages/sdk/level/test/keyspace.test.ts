/**
 * Tests how the keys and ranges of a Level database map to those of the cluster, against the semantics of Level's
 * bounds.
 */
import * as fc from 'fast-check';
import t from 'tap';
import { beyond, fromBound, isEmpty, isIn, Keyspace, onlyKey } from '../src/keyspace.js';

const KEY_BYTES_MAX = 4096;
const text = (bytes: Uint8Array) => Buffer.from(bytes).toString('latin1');

/** Keys and bounds that are often equal, adjacent, or as long as possible. */
const piece = fc.oneof(
  fc.uint8Array({ maxLength: 3, max: 2 }),
  fc.uint8Array({ maxLength: 2, min: 0xfe }),
  fc
    .constantFrom(KEY_BYTES_MAX - 2, KEY_BYTES_MAX - 1, KEY_BYTES_MAX, KEY_BYTES_MAX + 3)
    .chain((length) => fc.constantFrom(0, 1, 0xff).map((byte) => new Uint8Array(length).fill(byte))),
);
const prefixes = fc.uint8Array({ maxLength: 2, min: 0xfe });
const bounds = fc.record({ gt: piece, gte: piece, lt: piece, lte: piece }, { requiredKeys: [] });

function possible(prefix: Uint8Array, key: Uint8Array): boolean {
  const length = prefix.length + key.length;
  return length >= 1 && length <= KEY_BYTES_MAX;
}

function means(
  key: Uint8Array,
  given: { gt?: Uint8Array; gte?: Uint8Array; lt?: Uint8Array; lte?: Uint8Array },
) {
  const { gt, gte, lt, lte } = given;
  const above = gte ? Buffer.compare(key, gte) >= 0 : gt ? Buffer.compare(key, gt) > 0 : true;
  return above && (lte ? Buffer.compare(key, lte) <= 0 : lt ? Buffer.compare(key, lt) < 0 : true);
}

t.test(
  'a key is in a range exactly when it satisfies the range options, however long the bounds are',
  async (t) => {
    const property = fc.property(prefixes, bounds, piece, (prefix, given, key) => {
      fc.pre(possible(prefix, key));
      const space = new Keyspace(prefix);
      const range = space.range(given);
      const found = isIn(range, space.toClusterKey(key));
      if (found !== means(key, given)) return false;
      return (
        !(found && isEmpty(range)) &&
        [range.from, range.to ?? range.from].every((b) => b.length <= KEY_BYTES_MAX)
      );
    });
    await fc.assert(property, { numRuns: 20_000 });
    t.pass('20,000 cases');
  },
);

t.test('a range can be narrowed to start at a bound or after a key, in both directions', async (t) => {
  const property = fc.property(prefixes, piece, piece, fc.boolean(), (prefix, a, b, reverse) => {
    fc.pre(possible(prefix, b));
    const space = new Keyspace(prefix);
    const [bound, key] = [space.locate(a), space.toClusterKey(b)];
    const order = Buffer.compare(key, bound) * (reverse ? -1 : 1);
    const whole = space.range({});
    if (isIn(fromBound(whole, bound, reverse), key) !== order >= 0) return false;
    return !possible(prefix, a) || isIn(beyond(whole, bound, reverse), key) === order > 0;
  });
  await fc.assert(property, { numRuns: 20_000 });
  t.pass('20,000 cases');
});

t.test('a database sees the keys with its prefix and no others', async (t) => {
  const space = new Keyspace(Buffer.from('a/'));
  const all = space.range({});
  const key = (name: string) => Buffer.from(name, 'latin1');
  for (const name of ['a/', 'a/b', 'a/\xff\xff']) t.ok(isIn(all, key(name)), `${name} is in it`);
  for (const name of ['a', 'a.', 'a0', 'b', '\xff']) t.notOk(isIn(all, key(name)), `${name} is not`);
  t.equal(text(space.strip(key('a/b'))), 'b');
  t.equal(new Keyspace(key('\xff\xff')).range({}).to, null, 'nothing is above it');
});

t.test('a prefix is copied, so later changes to its array have no effect', async (t) => {
  const prefix = Buffer.from('a/');
  const space = new Keyspace(prefix);
  prefix.write('zz');
  t.equal(text(space.toClusterKey('k')), 'a/k');
});

t.test('an invalid key is rejected, with the reason as the cause', async (t) => {
  const code = 'LEVEL_INVALID_KEY';
  const none = new Keyspace(Buffer.from(''));
  t.throws(() => none.toClusterKey(''), { code, cause: { code: 'KVD_BAD_REQUEST' } });
  const two = new Keyspace(Buffer.from('a/'));
  t.equal(two.toClusterKey('').length, 2, 'the empty key of a database with a prefix is the prefix');
  t.equal(two.toClusterKey('x'.repeat(KEY_BYTES_MAX - 2)).length, KEY_BYTES_MAX);
  t.throws(() => two.toClusterKey('x'.repeat(KEY_BYTES_MAX - 1)), { code, cause: { code: 'KVD_TOO_LARGE' } });
  t.throws(() => new Keyspace(Buffer.alloc(KEY_BYTES_MAX)), TypeError);
  const longest = none.toClusterKey('x'.repeat(KEY_BYTES_MAX));
  t.ok(isIn(onlyKey(longest), longest));
});
