/** What is kept of a `tracestate` header (W3C Trace Context, 3.3.1). */
import { test } from 'tap';
import { parseTraceContext } from '../src/queue/trace-context.js';

const kept = (header: string) =>
  parseTraceContext(`00-${'a'.repeat(32)}-${'b'.repeat(16)}-01`, header)?.tracestate;
const entry = (name: string, length: number): string => `${name}=`.padEnd(length, 'v');

test('tabs may surround an entry, but not be in one', async (t) => {
  t.equal(kept('a=1\t,\t b=x y,\t,c=3'), 'a=1,b=x y,c=3');
  t.equal(kept('a=1\t2'), '');
  t.equal(kept('a=1,\nb=2'), '');
});

test('a long header loses its large entries first, then its last, and no more than it must', async (t) => {
  const small = ['a', 'b', 'c', 'd', 'e', 'f'].map((name) => entry(name, 100));
  const [first, second] = [entry('x', 200), entry('y', 200)];
  t.equal(kept(small.join(',')), small.slice(0, 5).join(','));
  t.equal(kept([first, ...small].join(',')), small.slice(0, 5).join(','));
  t.equal(kept([first, second, small[0], small[1]].join(',')), [first, small[0], small[1]].join(','));
  t.equal(kept(entry('x', 512)), entry('x', 512));
});
