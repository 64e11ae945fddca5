/** The pure parts of the `peers` benchmark. */
import t from 'tap';
import { grpcFrame } from '../src/peers/grpc-frame.js';
import { Results } from '../src/peers/results.js';

t.test('the results are medians, ratios to the other systems, and sums of errors', async (t) => {
  const results = new Results();
  const sample = { table: 'puts', column: '64' };
  for (const value of [10, 1_000, 30]) {
    results.record({ ...sample, system: 'kvd', value, p99Ms: value / 10, errors: { slow: 1 } });
  }
  for (const value of [5, 25]) results.record({ ...sample, system: 'etcd', value, p99Ms: 6 });
  results.record({ ...sample, system: 'kvd (wrk)', value: 7 });
  const [table] = results.tables();
  t.match(table?.columns[0], {
    name: '64',
    systems: { kvd: { value: 30, p99Ms: 3, errors: { slow: 3 } }, etcd: { value: 15, p99Ms: 6, errors: {} } },
  });
  t.same(table?.columns[0]?.ratios, { etcd: { value: 2, p99Ms: 0.5 } });
});

t.test('a request to etcd is encoded as a gRPC frame', async (t) => {
  t.equal(
    grpcFrame(Buffer.from('a'), Buffer.from('xy')).toString('hex'),
    '0000000007' + '0a0161' + '12027879',
  );
  const long = grpcFrame(Buffer.from('a'), Buffer.alloc(200));
  t.equal(long.subarray(0, 11).toString('hex'), '00000000ce' + '0a0161' + '12c801', 'a length of two bytes');
});
