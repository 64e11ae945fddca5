import { test } from 'tap';
import { UploadLimiter } from '../src/server/upload-limiter.js';

test('exceeding the limit of open unauthenticated requests evicts the oldest one, and none of an authenticated client', (t) => {
  const ended: string[] = [];
  const uploads = new UploadLimiter({
    authenticatedBytes: 9,
    unauthenticatedBytes: 9,
    unauthenticatedMax: 2,
    timeoutMs: 1,
  });
  for (const name of ['a', 'b', 'c']) {
    uploads.unauthenticated.begin(() => ended.push(name));
    uploads.authenticated.begin(() => ended.push(`known ${name}`));
  }
  t.strictSame(ended, ['a']);
  t.end();
});
