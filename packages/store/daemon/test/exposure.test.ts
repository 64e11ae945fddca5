import { test } from 'tap';
import { exposureWarningOf } from '../src/network/exposure.js';

const BEYOND = { host: '0.0.0.0', port: 15000 };
const REQUIRED = { mode: 'require', clients: 'required' } as const;

test('a replica warns when it is exposed to unauthenticated clients, and explains how to secure it', async (t) => {
  t.match(exposureWarningOf(BEYOND, null, false), /without TLS or tokens.* firewall/);
  t.match(exposureWarningOf(BEYOND, { ...REQUIRED, mode: 'accept' }, false), /--tls accept/);
  t.match(exposureWarningOf(BEYOND, { ...REQUIRED, clients: 'optional' }, false), /remove --insecure/);
  t.equal(exposureWarningOf(BEYOND, REQUIRED, false), '');
  for (const host of ['127.0.0.1', '::1'])
    t.equal(exposureWarningOf({ host, port: 1 }, null, false), '', host);
});

test('tokens suppress the exposure warning only if TLS is required', async (t) => {
  t.match(exposureWarningOf(BEYOND, null, true), /tokens can be intercepted/);
  t.match(exposureWarningOf(BEYOND, { ...REQUIRED, mode: 'accept' }, true), /tokens can be intercepted/);
  t.equal(exposureWarningOf(BEYOND, { ...REQUIRED, clients: 'optional' }, true), '');
});
