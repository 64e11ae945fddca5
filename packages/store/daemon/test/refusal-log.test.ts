import { test } from 'tap';
import { RefusalLog } from '../src/logging/refusal-log.js';

test('a thousand rejections of one client produce a few log lines, and the last reports how many were suppressed', async (t) => {
  const lines: Readonly<Record<string, unknown>>[] = [];
  const log = new RefusalLog((fields) => void lines.push(fields), 50);
  for (let n = 0; n < 1_000; n += 1) log.record('ann', 10, `key ${n}`, { by: 'ann', url: `key ${n}` });
  log.record('bob', 10, 'key 1', { by: 'bob' });
  log.record('bob', 10, 'key 1', { by: 'bob' });
  t.equal(lines.filter(({ by }) => by === 'ann').length, 10);
  t.equal(lines.filter(({ by }) => by === 'bob').length, 1, 'the same needs one line');
  while (lines.length < 13) await new Promise((resolve) => setTimeout(resolve, 5));
  t.strictSame(lines.slice(11), [
    { by: 'ann', url: 'key 999', suppressed: 989 },
    { by: 'bob', suppressed: 0 },
  ]);
  log.close();
});
