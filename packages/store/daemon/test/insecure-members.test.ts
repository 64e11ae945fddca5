/** Tests that members that could be impersonated are detected by probing them without TLS. */
import path from 'node:path';
import { test } from 'tap';
import { Certificates } from '@kvd/host';
import { TestAuthority } from '../../../../test/security/support/certificates.js';
import { insecureMembers } from '../src/auth/insecure-members.js';
import { serve } from './serve.js';

test('a member is insecure if it accepts connections without TLS, or cannot be probed', async (t) => {
  const authority = new TestAuthority(path.join(t.testdir({}), 'tls'));
  const paths = { ...authority.issue({ name: 'db', hosts: ['127.0.0.1'] }), ca: authority.ca };
  const ports: number[] = [];
  for (const mode of ['require', 'accept', null] as const) {
    const certificates = mode === null ? null : new Certificates({ paths, mode, clients: 'optional' });
    ports.push((await serve(t, {}, null, undefined, certificates)).port);
  }
  const members = [...ports, 1].map((port, index) => ({ id: index + 1, address: `127.0.0.1:${port}` }));
  t.match(await insecureMembers(members, () => false), [
    /^replica 2 .* accepts connections without TLS$/,
    /^replica 3 .* accepts connections without TLS$/,
    /^replica 4 .* is not responding/,
  ]);
  t.same(await insecureMembers(members), [], 'on one machine there are no strangers on the way');
});
