import { test } from 'tap';
import { Uploads } from '../src/server/upload-limiter.js';

test('exceeding the limit of open unauthenticated requests evicts the oldest one, and none of an authenticated client', (t) => {
  const ended: string[] = [];
  const uploads = new Uploads({ knownBytes: 9, strangerBytes: 9, strangersMax: 2, wholeMs: 1 });
  for (const name of ['a', 'b', 'c']) {
    uploads.strangers.begin(() => ended.push(name));
    uploads.known.begin(() => ended.push(`known ${name}`));
  }
  t.strictSame(ended, ['a']);
  t.end();
});
