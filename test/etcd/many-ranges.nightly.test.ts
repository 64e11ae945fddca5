/** Transactions with many ranges, through etcd's JSON API on real processes. */
import { freePorts } from '@kvd/processes';
import { test } from 'tap';
import { startCluster } from '../support/cluster.js';

const OPERATIONS = 128;

const base64 = (text: string): string => Buffer.from(text).toString('base64');
const shelf = (i: number): string => `shelf-${String(i).padStart(3, '0')}/`;
const byPrefix = (prefix: string) => {
  const range = { key: base64(prefix), range_end: base64(`${prefix.slice(0, -1)}0`) };
  return { request_delete_range: range };
};

interface Answer {
  readonly message?: string;
  readonly succeeded?: boolean;
  readonly responses?: readonly {
    readonly response_delete_range?: { readonly deleted?: string };
    readonly response_range?: { readonly count?: string };
    readonly response_put?: object;
  }[];
}

test('one transaction accepts 128 operations of any kind', async (t) => {
  const etcdPorts = await freePorts(3);
  const cluster = await startCluster({
    replicas: 3,
    flagsOf: (id) => ['--etcd', `127.0.0.1:${etcdPorts[id - 1]}`],
  });
  t.teardown(() => cluster.close());
  const txn = async (id: number, success: readonly object[], compare: readonly object[] = []) => {
    const body = JSON.stringify({ compare, success });
    const url = `http://127.0.0.1:${etcdPorts[id - 1]}/v3/kv/txn`;
    return (await (await fetch(url, { method: 'POST', body })).json()) as Answer;
  };
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  const fill = (): Promise<unknown> =>
    Promise.all(
      Array.from({ length: 2 * OPERATIONS }, (_, i) => kv.put(`${shelf(i % OPERATIONS)}${i}`, String(i))),
    );
  const allByPrefix = Array.from({ length: OPERATIONS }, (_, i) => byPrefix(shelf(i)));
  await fill();

  for (const id of cluster.ids) {
    const { responses = [] } = await txn(id, allByPrefix);
    t.same(
      responses.map((response) => response.response_delete_range?.deleted),
      Array<string>(OPERATIONS).fill('2'),
      `through replica ${id}`,
    );
    await fill();
  }

  const kinds = [
    (i: number) => byPrefix(shelf(i)),
    (i: number) => ({ request_put: { key: base64(`new-${i}`), value: base64('v') } }),
    (i: number) => ({ request_range: { key: base64(shelf(i)), range_end: base64(shelf(i + 1)) } }),
    (i: number) => ({ request_delete_range: { key: base64(`${shelf(i)}${i}`) } }),
  ];
  const mixed = Array.from({ length: OPERATIONS }, (_, i) => kinds[i % kinds.length]?.(i) ?? {});
  const compares = Array.from({ length: OPERATIONS }, (_, i) => {
    const range = { key: base64(shelf(i)), range_end: base64(shelf(i + 1)) };
    return { ...range, target: 'CREATE', result: 'GREATER', create_revision: '0' };
  });
  const done = await txn(1, mixed, compares);
  t.equal(done.succeeded, true, JSON.stringify(done).slice(0, 300));
  const [deleted, stored, found, single] = done.responses ?? [];
  t.same(
    [
      deleted?.response_delete_range?.deleted,
      found?.response_range?.count,
      single?.response_delete_range?.deleted,
    ],
    ['2', '2', '1'],
  );
  t.ok(stored?.response_put);
  t.equal(done.responses?.length, OPERATIONS);

  // In etcd deletions may overlap. The last one deletes what the others leave: the gaps between them.
  await fill();
  const overlapping = [...allByPrefix.slice(1), byPrefix('shelf-/')];
  overlapping[OPERATIONS - 1] = { request_delete_range: { key: base64('a'), range_end: base64('z') } };
  const all = await txn(2, overlapping);
  t.match(all.responses?.at(-2), { response_delete_range: { deleted: '2' } });
  t.ok(Number(all.responses?.at(-1)?.response_delete_range?.deleted) > 2);
  const left = [];
  for await (const entry of kv.scan()) left.push(entry);
  t.same(left, []);
  t.match(await cluster.waitSameState(), /^[0-9a-f]{16}$/);
});
