/** Tests overlapping deletions in a transaction: each key is deleted by the first deletion that covers it. */
import { test } from 'tap';
import { TxnRequest } from '../src/codec/kv-messages.js';
import { writesOf } from '../src/kv/txn-writes.js';

test('deletions that overlap delete each key once', (t) => {
  const of = (...ranges: readonly (readonly [key: string, end?: string])[]): readonly string[] => {
    const success = ranges.map(([key, end = '']) => ({
      request_delete_range: { key: Buffer.from(key), range_end: Buffer.from(end) },
    }));
    const { operations } = writesOf(TxnRequest.decode(TxnRequest.encode({ success })).success);
    return operations.map((operation) => {
      if (operation.type === 'delete') return Buffer.from(operation.key).toString();
      if (operation.type !== 'delete-range') return operation.type;
      return `${Buffer.from(operation.from).toString()}-${Buffer.from(operation.to).toString()}`;
    });
  };
  t.same(of(['a'], ['b'], ['a']), ['a', 'b']);
  t.same(of(['b', 'd'], ['c'], ['d']), ['b-d', 'd']);
  t.same(of(['c'], ['b', 'd']), ['c', 'b-c', 'c\0-d'], 'around the key');
  t.same(of(['b', 'd'], ['a', 'c'], ['b']), ['b-d', 'a-b']);
  t.same(of(['a', 'kvd/b'], ['kvd/c', 'z'], ['k', 'l']), ['a-kvd/', 'kvd0-z'], 'no piece lies in kvd/');
  t.end();
});
