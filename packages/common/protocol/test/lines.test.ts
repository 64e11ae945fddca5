/** How the stream from another process is split into lines. */
import { once } from 'node:events';
import { PassThrough } from 'node:stream';
import { test } from 'tap';
import { forEachLine } from '../src/text/lines.js';

test('only a line feed ends a line, wherever the chunks end', async (t) => {
  const expected = ['{"path":"a\u2028b\u2029c\u0085"}', '', 'größe', 'unfinished'];
  const bytes = Buffer.from(expected.join('\n'));
  for (const size of [1, 2, 7, bytes.length]) {
    const input = new PassThrough();
    const lines: string[] = [];
    forEachLine(input, (line) => lines.push(line));
    for (let at = 0; at < bytes.length; at += size) input.write(bytes.subarray(at, at + size));
    await once(input.end(), 'end');
    t.strictSame(lines, expected);
  }
});
