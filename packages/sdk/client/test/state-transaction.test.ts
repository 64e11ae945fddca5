/**
 * Tests that commands change the state atomically and in place, and exactly as they do with Immer, which instances of
 * earlier releases use.
 */
import assert from 'node:assert/strict';
import { inspect } from 'node:util';
import * as fc from 'fast-check';
import { Immer } from 'immer';
import t from 'tap';
import { freezeTree, isNode, type JsonNode } from '../src/replicate/json-tree.js';
import { StateTransaction } from '../src/replicate/state-transaction.js';

function change<T extends object>(state: T, apply: (draft: T) => void): T {
  const transaction = new StateTransaction();
  const draft = transaction.draft(state) as T;
  apply(draft);
  return transaction.commit(draft) as T;
}

t.test('a normalized state is unchanged by a JSON round trip', async () => {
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
  await fc.assert(
    fc.property(json, (initial) => {
      assert.deepEqual(new StateTransaction().commit(initial), JSON.parse(JSON.stringify(initial)));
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
    t.throws(() => new StateTransaction().commit(state), { code: 'KVD_REJECTED', message });
});

t.test('an invalid change rolls back the valid ones', async (t) => {
  const state = { a: { n: 0 }, list: [1] as unknown[] };
  const mistakes: Record<string, (list: unknown[]) => unknown> = {
    'state.list.1 is not JSON: undefined': (list) => (list[2] = 0),
    'state.list.1 is not JSON: it contains itself': (list) => list.push(list),
    'apply() cannot freeze or seal the state': Object.freeze,
  };
  for (const [message, mistake] of Object.entries(mistakes))
    t.throws(() => change(state, ({ a, list }) => [(a.n += 1), mistake(list)]), { message });
  t.strictSame(state, { a: { n: 0 }, list: [1] });
  change(state, (draft) => t.equal(inspect(draft), inspect(state), 'a draft can be logged'));
});

t.test('a command neither copies nor visits what it does not change', async (t) => {
  const accounts = new Proxy<Record<string, number>>(
    { a: 1, b: 2 },
    { ownKeys: () => assert.fail('visited') },
  );
  const list = [1, 2];
  const next = change({ bank: { accounts }, list }, (draft) => {
    Object.assign(draft.bank.accounts, { a: 0, c: 3 });
    Reflect.deleteProperty(draft.bank.accounts, 'b');
    draft.bank = { ...draft.bank };
    draft.list.push(draft.list.shift() ?? 0);
  });
  t.ok(next.bank.accounts === accounts && next.list === list);
  t.strictSame([...['a', 'b', 'c'].map((key) => accounts[key]), list], [0, undefined, 3, [2, 1]]);
});

/** Makes the changes that `choices` encode, and returns what it read on the way. */
function mutate(root: JsonNode, choices: readonly number[]): string[] {
  const left = [...choices];
  const pick = <T>(items: readonly T[]): T => items[(left.pop() ?? 0) % items.length] as T;
  const descend = (node: JsonNode): JsonNode => {
    const child = node[pick(['none', ...Object.keys(node)])];
    return isNode(child) ? descend(child) : node;
  };
  const contains = (tree: unknown, node: object): boolean =>
    tree === node || (isNode(tree) && Object.values(tree).some((each) => contains(each, node)));
  const seen: string[] = [];
  while (left.length > 0) {
    const node = descend(root);
    const other = descend(root);
    const alias = contains(other, node) ? null : other;
    const value = pick([left.length, -0, { b: 1, a: {} }, [{ a: 1 }, 2, [3]], alias, { c: alias }]);
    const key = pick(['a', 'b', 'c', '7', '2', 'toString']);
    const changes: (() => unknown)[] = Array.isArray(node)
      ? [
          () => node.push(value),
          () => node.unshift(value),
          () => node.pop(),
          () => node.shift(),
          () => node.reverse(),
          () => node.splice(1, 2, value),
          () => (node[0] = value),
          () => (node.length >>= 1),
        ]
      : [
          () => (node[key] = value),
          () => (node[key] ??= value),
          () => delete node[key],
          () => (node[key] = undefined),
        ];
    seen.push(JSON.stringify([pick(changes)(), Object.keys(node), key in node]));
  }
  return seen;
}

t.test(
  'random commands have the same effect as with Immer, and never change a state that was read',
  async () => {
    const immer = new Immer({ autoFreeze: false });
    const command = fc.record({
      choices: fc.array(fc.noBias(fc.nat(839)), { maxLength: 60, size: 'max' }),
      end: fc.constantFrom('commit', 'commit', 'commit and read', 'roll back'),
    });
    const property = fc.property(fc.array(command), (commands) => {
      let expected = '{"a":{"b":{"c":1},"__proto__":{"a":1}},"b":[{"a":1},[2],3],"c":[]}';
      let state = JSON.parse(expected) as JsonNode;
      const read = new Map<object, string>();
      for (const { choices, end } of commands) {
        const reference = immer.createDraft(JSON.parse(expected) as JsonNode);
        const transaction = new StateTransaction();
        const draft = transaction.draft(state) as JsonNode;
        assert.deepEqual(mutate(draft, choices), mutate(reference, choices));
        if (end !== 'roll back') {
          state = transaction.commit(draft) as JsonNode;
          expected = JSON.stringify(immer.finishDraft(reference));
        }
        assert.equal(JSON.stringify(state), expected);
        if (end === 'commit and read') read.set(freezeTree(state), expected);
      }
      for (const [earlier, text] of read) assert.equal(JSON.stringify(earlier), text);
    });
    await fc.assert(property, { numRuns: 300 });
  },
);
