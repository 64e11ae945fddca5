import { test } from 'tap';
import { exposureOf } from '../src/network/exposure.js';

const BEYOND = { host: '0.0.0.0', port: 15000 };
const REQUIRED = { mode: 'require', clients: 'required' } as const;

test('a replica warns when it is exposed to unauthenticated clients, and explains how to secure it', async (t) => {
  t.match(exposureOf(BEYOND, null, false), /without TLS or tokens.* firewall/);
  t.match(exposureOf(BEYOND, { ...REQUIRED, mode: 'accept' }, false), /--tls accept/);
  t.match(exposureOf(BEYOND, { ...REQUIRED, clients: 'optional' }, false), /--tls-clients required/);
  t.equal(exposureOf(BEYOND, REQUIRED, false), '');
  for (const host of ['127.0.0.1', '::1']) t.equal(exposureOf({ host, port: 1 }, null, false), '', host);
});

test('tokens suppress the exposure warning only if TLS is required', async (t) => {
  t.match(exposureOf(BEYOND, null, true), /tokens can be intercepted/);
  t.match(exposureOf(BEYOND, { ...REQUIRED, mode: 'accept' }, true), /tokens can be intercepted/);
  t.equal(exposureOf(BEYOND, { ...REQUIRED, clients: 'optional' }, true), '');
});
