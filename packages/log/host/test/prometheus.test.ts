import { test } from 'tap';
import { defineMetrics, Histogram, renderMetrics } from '../src/index.js';

test('a page has labels, escapes, special values and cumulative buckets as Prometheus reads them', async (t) => {
  const histogram = new Histogram('wait_seconds', 'Waits', [0.5, 1]);
  for (const seconds of [0.5, 0.75, 2]) histogram.observe(seconds);
  const metrics = defineMetrics<string>([
    ['sent_total peer direction', 'Two\nlines', (peer) => ({ [peer]: { in: 5, out: undefined } })],
    ['odd kind', 'Odd values', () => ({ a: Number.NaN, b: -Infinity, c: true })],
    ['absent kind', 'No samples', () => ({})],
  ]);
  t.equal(
    renderMetrics([...metrics, histogram], 'a"b\\c\nd', { replica: '1' }),
    String.raw`# HELP sent_total Two\nlines
# TYPE sent_total counter
sent_total{peer="a\"b\\c\nd",direction="in",replica="1"} 5
sent_total{peer="a\"b\\c\nd",direction="out",replica="1"} 0

# HELP odd Odd values
# TYPE odd gauge
odd{kind="a",replica="1"} Nan
odd{kind="b",replica="1"} -Inf
odd{kind="c",replica="1"} 1

# HELP absent No samples
# TYPE absent gauge

# HELP wait_seconds Waits
# TYPE wait_seconds histogram
wait_seconds_bucket{le="0.5",replica="1"} 1
wait_seconds_bucket{le="1",replica="1"} 2
wait_seconds_bucket{le="+Inf",replica="1"} 3
wait_seconds_sum{replica="1"} 3.25
wait_seconds_count{replica="1"} 3
`,
  );
});
