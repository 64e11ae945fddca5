import { join } from 'node:path';
import { test } from 'tap';
import type { OptionSpec } from '@kvd/host';
import { flagsToCamelCase, readEmbeddedOptions } from '../src/embed/embedded-options.js';
import { OPTION_NAMES, OPTION_TABLE } from '../src/options/option-table.js';

/** Sample values for options that take more than a number or a path. */
const TEXTS: Readonly<Record<string, unknown>> = {
  peers: { 1: '10.0.0.1:15000', 2: '10.0.0.2:15000/witness' },
  join: ['10.0.0.1:15000', '10.0.0.2:15000'],
  dial: { 2: '127.0.0.1:25000' },
  tls: 'accept',
  site: 'berlin',
  'tls-peer-names': ['backup.example'],
  'tls-client-names': ['shop'],
  'tls-clients': 'required',
  readmit: 'manual',
  'log-level': 'warn',
  'chaos-roles': ['acceptor', 'learner'],
  'allow-origin': 'https://app.example.com',
};
const ADDRESSES = ['listen', 'advertise', 'etcd', 'etcd-advertise'];

const camelCase = (name: string): string =>
  name.replace(/-(.)/g, (_, letter: string) => letter.toUpperCase());

test('an embedding application can set every kvd option, in camelCase', async (t) => {
  const data = join(t.testdir({}), 'new');
  for (const name of OPTION_NAMES) {
    const { kind, defaultValue }: OptionSpec = OPTION_TABLE[name];
    const some = { number: defaultValue ?? 1, switch: false, text: 'a/path', list: ['a.example.com'] }[kind];
    const value = TEXTS[name] ?? (ADDRESSES.includes(name) ? '127.0.0.1:15000' : some);
    const reading = readEmbeddedOptions({ data, id: 1, [camelCase(name)]: value });
    // Some options are rejected without a companion option. The error must then use the camelCase names.
    const refusal = await reading.then(
      () => '',
      (error: Error) => flagsToCamelCase(error.message),
    );
    t.match(refusal, /^$| needs | requires |^invalid initial cluster configuration|must not be above/, name);
    t.notMatch(refusal, /--|no option/, name);
  }
});

test('an embedding application can omit options that can be derived', async (t) => {
  const folder = t.testdir({ used: { 'identity.json': '{"replicaId":7}' } });
  const read = (options: object) => readEmbeddedOptions({ data: join(folder, 'new'), ...options });
  t.match(await read({}), { id: 1, address: 'none.invalid:1', peers: [{ id: 1 }], join: null });
  const address = '10.0.0.1:15000';
  t.match(await read({ id: 2, listen: address }), { address, peers: [{ id: 2, address }] });
  t.match(await read({ id: 2, listen: address, join: '10.0.0.3:15000' }), { address, peers: null });
  t.match(await read({ data: join(folder, 'used') }), { id: 7, address: null, peers: null, join: null });
  t.match(await read({ data: join(folder, 'used'), listen: address }), { id: 7, address, peers: null });
});

test('an invalid option is rejected, and the message uses its camelCase name', async (t) => {
  const data = join(t.testdir({}), 'new');
  const wrong: [object, RegExp][] = [
    [{}, /^data is missing/],
    [{ data, tlsCrt: 'a' }, /no option 'tlsCrt'; did you mean 'tlsCert'\?$/],
    [{ data, 'tls-cert': 'a' }, /did you mean 'tlsCert'/],
    [{ data, tlsCert: 'a' }, /^tlsCert requires tlsKey and tlsCa$/],
    [{ data, electionTimeoutMs: '5' }, /^electionTimeoutMs must be an integer from 10 to 600000: not "5"/],
    [{ data, join: 'a:1', listen: '127.0.0.1:1' }, /^id is missing/],
    [{ data, listen: '0.0.0.0:15000' }, /specify advertise too$/],
    [{ data, listen: 15000 }, /^listen must be HOST:PORT: not 15000/],
  ];
  for (const [options, message] of wrong) {
    const refusal = await readEmbeddedOptions({ ...options }).catch((error: Error) =>
      flagsToCamelCase(error.message),
    );
    t.match(refusal, message);
  }
});
