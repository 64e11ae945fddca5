/**
 * Tests that a state is normalized to its JSON form, so that instances that start from a snapshot have the same state.
 */
import fc from 'fast-check';
import t from 'tap';
import { freezeState } from '../src/replicate/freeze-state.js';

t.test('a normalized state is frozen and unchanged by a JSON round trip', async (t) => {
  const json = fc.letrec((tie) => ({
    value: fc.oneof(
      fc.string(),
      fc.double({ noNaN: true, noDefaultInfinity: true }),
      fc.boolean(),
      fc.constant(null),
      tie('object'),
      tie('array'),
    ),
    object: fc.dictionary(fc.string(), fc.oneof(tie('value'), fc.constant(undefined)), {
      maxKeys: 4,
      noNullPrototype: true,
    }),
    array: fc.array(tie('value'), { maxLength: 4 }),
  })).object as fc.Arbitrary<Record<string, unknown>>;
  fc.assert(
    fc.property(json, (state) => {
      freezeState(state);
      t.strictSame(state, JSON.parse(JSON.stringify(state)));
      return Object.isFrozen(state) && Object.values(state).every((each) => Object.isFrozen(each));
    }),
  );
});

t.test('a non-JSON value is reported with its path', async (t) => {
  const wrong: Record<string, object> = {
    'state.a.1 is not JSON: Date': { a: [0, new Date()] },
    'state.a.b is not JSON: number': { a: { b: Number.NaN } },
    'state.a.0 is not JSON: undefined': { a: [undefined] },
    'state.a is not JSON: function': { a: () => 0 },
    'state is not JSON: Map': new Map(),
  };
  for (const [message, state] of Object.entries(wrong))
    t.throws(() => freezeState(state), { code: 'KVD_REJECTED', message });
  const before = { n: 0, list: [1, 2] };
  freezeState(before);
  const next = { n: -0, list: before.list, more: [-0] };
  freezeState(next, before);
  t.ok(Object.is(next.n, 0) && Object.is(next.more[0], 0));
});
