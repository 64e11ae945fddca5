/** The TLS options take PEM as node:tls does, and no mistake with a private key shows it. */
import { createPrivateKey } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { inspect } from 'node:util';
import { test } from 'tap';
import { TestAuthority } from '../security/support/certificates.js';
import { Counters, freeAddress, PATIENT } from './support/counters.js';

function pemsOf(authority: TestAuthority, name: string) {
  const { cert, key } = authority.issue({ name, hosts: ['127.0.0.1'] });
  const read = (file: string): string => readFileSync(file, 'utf8');
  return { tlsCert: read(cert), tlsKey: read(key), tlsCa: read(authority.ca) };
}

test('PEM is taken as text, as bytes and in arrays', async (t) => {
  const logs = new Counters(t);
  const pems = pemsOf(new TestAuthority(logs.path('ours')), 'a');
  const otherCa = readFileSync(new TestAuthority(logs.path('other'), 'other').ca);
  const peers = { 1: await freeAddress(), 2: await freeAddress() };
  const first = await logs.open('a', { id: 1, peers, ...pems });
  await logs.open('b', {
    id: 2,
    peers,
    ...pems,
    tlsKey: Buffer.from(pems.tlsKey),
    tlsCa: [otherCa, pems.tlsCa],
  });
  t.equal(await first.submit(1, PATIENT), 1);
});

test('a key in the wrong form or place is refused without being shown', async (t) => {
  const logs = new Counters(t);
  const authority = new TestAuthority(logs.path('ours'));
  const pems = pemsOf(authority, 'a');
  const { tlsKey: key } = pems;
  const der = createPrivateKey(key).export({ format: 'der', type: 'pkcs8' });
  const jwk = createPrivateKey(key).export({ format: 'jwk' });
  const body = key.split('\n').slice(1, -2).join('\n');
  const encodings = [body, Buffer.from(key).toString('base64'), der.toString('hex'), der.toString('latin1')];
  const wrongKeys = [
    ...encodings,
    der,
    jwk,
    JSON.stringify(jwk),
    [{ pem: key }],
    key.replaceAll('\n', '\\n'),
  ];
  const otherNames = [
    'tlsCert',
    'tlsCa',
    'tlsCrl',
    'tls',
    'tlsClients',
    'data',
    'log',
    'site',
    'listen',
    'peers',
    'id',
  ];
  const secrets = [...encodings, der.join(), jwk.d ?? ''].map((each) => each.slice(-40, -20));
  for (const mistake of [
    ...wrongKeys.map((tlsKey) => ({ tlsKey })),
    ...otherNames.map((name) => ({ [name]: key })),
    { tls: { key } },
    { tlsCert: body },
    { tlsCert: pemsOf(authority, 'b').tlsCert },
  ]) {
    const error: unknown = await logs
      .open('a', { ...pems, ...mistake } as object)
      .catch((each: unknown) => each);
    t.match(error, { code: 'KVD_BAD_REQUEST' }, Object.keys(mistake).join());
    const shown = inspect(error, { depth: null, maxStringLength: null }) + logs.eventsOf('a');
    t.strictSame(
      [...secrets, body.slice(40, 60)].filter((secret) => shown.includes(secret)),
      [],
    );
  }
});
