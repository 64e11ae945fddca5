import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test, type Test } from 'tap';
import { asFlag, StartError } from '@kvd/host';
import type { KvdOptions } from '../src/options/kvd-options.js';
import { OPTION_NAMES, type OptionName } from '../src/options/option-table.js';
import { parseCommandLine } from '../src/options/options.js';
import { exitCodeOf } from '../src/process/exit-codes.js';

const PEERS = '1=127.0.0.1:15000,2=127.0.0.1:15001,3=127.0.0.1:15002';
const REQUIRED = ['--id', '1', '--peers', PEERS, '--data', 'data/replica-1'];

type Env = Readonly<Record<string, string>>;

async function parse(argv: readonly string[], env: Env = {}): Promise<KvdOptions> {
  const parsed = await parseCommandLine(argv, env, '1.2.3');
  if (parsed.type !== 'run') throw new Error(`printed ${parsed.text}`);
  return parsed.options;
}

/** Expects parsing to fail with exit code 2, and returns the error message. */
async function refusal(t: Test, argv: readonly string[], env: Env = {}): Promise<string> {
  try {
    await parse(argv, env);
  } catch (error) {
    if (!(error instanceof StartError)) throw error;
    t.equal(exitCodeOf(error), 2, argv.join(' '));
    return error.message;
  }
  return t.fail(`accepted ${argv.join(' ')} ${JSON.stringify(env)}`) ? '' : 'accepted';
}

/** For each option: its command-line text, its value in a configuration file, and the parsed result. */
const SAMPLES: Record<
  OptionName,
  { text: string; json: unknown; read: (options: KvdOptions) => unknown; becomes: unknown }
> = {
  id: { text: '2', json: 2, read: (o) => o.id, becomes: 2 },
  peers: {
    text: '1=[::1]:7,2=db.example.org:8,3=db3:9/witness',
    json: '1=[::1]:7,2=db.example.org:8,3=db3:9/witness',
    read: (o) => o.peers,
    becomes: [
      { id: 1, address: '[::1]:7', role: 'voter' },
      { id: 2, address: 'db.example.org:8', role: 'voter' },
      { id: 3, address: 'db3:9', role: 'witness' },
    ],
  },
  join: {
    text: 'db1:7, [::1]:8,db1:7',
    json: 'db1:7,[::1]:8',
    read: (o) => o.join,
    becomes: ['db1:7', '[::1]:8'],
  },
  listen: { text: '[::]:99', json: '[::]:99', read: (o) => o.listen, becomes: { host: '::', port: 99 } },
  advertise: { text: 'db:98', json: 'db:98', read: (o) => o.address, becomes: 'db:98' },
  etcd: { text: 'db1:7', json: 'db1:7', read: (o) => o.etcd?.listen, becomes: { host: 'db1', port: 7 } },
  'etcd-advertise': { text: 'db:98', json: 'db:98', read: (o) => o.etcd?.address, becomes: 'db:98' },
  dial: {
    text: '3=127.0.0.1:9,2=[::1]:8',
    json: '2=[::1]:8,3=127.0.0.1:9',
    read: (o) => o.dialOverrides,
    becomes: [
      { id: 2, address: '[::1]:8' },
      { id: 3, address: '127.0.0.1:9' },
    ],
  },
  'allow-host': {
    text: 'KVD.example.com., kvd',
    json: ['kvd.example.com', 'kvd'],
    read: (o) => o.allowHosts,
    becomes: ['kvd.example.com', 'kvd'],
  },
  'allow-origin': {
    text: 'https://App.example.com:443/,http://[::1]:3000',
    json: ['https://app.example.com', 'http://[::1]:3000'],
    read: (o) => o.allowOrigins,
    becomes: ['https://app.example.com', 'http://[::1]:3000'],
  },
  'tls-cert': { text: '/c.pem', json: '/c.pem', read: (o) => o.tls?.paths.cert, becomes: '/c.pem' },
  'tls-key': { text: '/k.pem', json: '/k.pem', read: (o) => o.tls?.paths.key, becomes: '/k.pem' },
  'tls-peer-names': {
    text: 'A.example, *.b.example,::1',
    json: 'a.example,*.b.example,::1',
    read: (o) => o.tls?.peerNames,
    becomes: ['a.example', '*.b.example', '::1'],
  },
  'tls-client-names': {
    text: 'Order Service, *.apps.example',
    json: 'Order Service,*.apps.example',
    read: (o) => o.tls?.clientNames,
    becomes: ['Order Service', '*.apps.example'],
  },
  'tls-crl': { text: '/crl.pem', json: '/crl.pem', read: (o) => o.tls?.paths.crl, becomes: '/crl.pem' },
  'tls-ca': { text: '/ca.pem', json: '/ca.pem', read: (o) => o.tls?.paths.ca, becomes: '/ca.pem' },
  tls: { text: 'accept', json: 'accept', read: (o) => o.tls?.mode, becomes: 'accept' },
  'tls-clients': { text: 'required', json: 'required', read: (o) => o.tls?.clients, becomes: 'required' },
  insecure: { text: 'true', json: true, read: (o) => o.insecure, becomes: true },
  witness: { text: 'true', json: true, read: (o) => o.witness, becomes: true },
  readmit: { text: 'manual', json: 'manual', read: (o) => o.readmit, becomes: 'manual' },
  site: { text: 'berlin', json: 'berlin', read: (o) => o.site, becomes: 'berlin' },
  'hold-upgrade': { text: 'true', json: true, read: (o) => o.holdUpgrade, becomes: true },
  'leader-hold-down-ms': { text: '900', json: 900, read: (o) => o.leaderHoldDownMs, becomes: 900 },
  'accept-quorum': { text: '2', json: 2, read: (o) => o.acceptQuorum, becomes: 2 },
  data: { text: '/x y', json: '/x y', read: (o) => o.dataDirectory, becomes: '/x y' },
  'tick-ms': { text: '7', json: 7, read: (o) => o.tickMs, becomes: 7 },
  'heartbeat-ms': { text: '77', json: 77, read: (o) => o.heartbeatMs, becomes: 77 },
  'election-timeout-ms': { text: '777', json: 777, read: (o) => o.electionTimeoutMs, becomes: 777 },
  'slow-leader-ms': { text: '0', json: 0, read: (o) => o.slowLeaderMs, becomes: 0 },
  alpha: { text: '64', json: 64, read: (o) => o.alpha, becomes: 64 },
  'in-flight-slots': { text: '3', json: 3, read: (o) => o.inFlightSlots, becomes: 3 },
  'batch-bytes': { text: '4096', json: 4096, read: (o) => o.batchBytes, becomes: 4096 },
  'batch-commands': { text: '5', json: 5, read: (o) => o.batchCommands, becomes: 5 },
  'history-days': { text: '2', json: 2, read: (o) => o.history.ms, becomes: 172_800_000 },
  'history-mib': { text: '3', json: 3, read: (o) => o.history.bytes, becomes: 3 * 1024 ** 2 },
  'scrub-interval-ms': { text: '7', json: 7, read: (o) => o.scrubIntervalMs, becomes: 7 },
  'snapshot-slots': { text: '6', json: 6, read: (o) => o.snapshotSlots, becomes: 6 },
  'log-level': { text: 'debug', json: 'debug', read: (o) => o.logLevel, becomes: 'debug' },
  ephemeral: { text: 'true', json: true, read: (o) => o.ephemeral, becomes: true },
  'log-reads': { text: 'true', json: true, read: (o) => o.logReads, becomes: true },
  'chaos-fail-rate': { text: '0.25', json: 0.25, read: (o) => o.chaos.failRate, becomes: 0.25 },
  'chaos-interval-ms': { text: '123', json: 123, read: (o) => o.chaos.intervalMs, becomes: 123 },
  'chaos-down-ms': { text: '321', json: 321, read: (o) => o.chaos.downMs, becomes: 321 },
  'chaos-roles': {
    text: 'learner,proposer',
    json: 'learner,proposer',
    read: (o) => o.chaos.roles,
    becomes: ['learner', 'proposer'],
  },
  'chaos-seed': { text: '42', json: 42, read: (o) => o.chaosSeed, becomes: 42 },
};

/** The required options, without the one that is tested. */
function others(name: OptionName): string[] {
  const peers = name === 'witness' ? PEERS.replace('15000', '15000/witness') : PEERS;
  const pairs = [
    ['--id', '1'],
    name === 'join' ? ['--listen', 'db2:9'] : ['--peers', peers],
    ['--data', 'd'],
    ...(name === 'etcd-advertise' ? ['--etcd', '[::]:7'] : []),
    ...(name.startsWith('tls') ? ['cert', 'key', 'ca'].map((part) => [`--tls-${part}`, part]) : []),
  ].filter(([flag]) => flag !== `--${name}`);
  return pairs.flat();
}

test('the defaults suit a LAN, and chaos is off', async (t) => {
  t.strictSame(await parse(REQUIRED), {
    nameOf: asFlag,
    id: 1,
    peers: [
      { id: 1, address: '127.0.0.1:15000', role: 'voter' },
      { id: 2, address: '127.0.0.1:15001', role: 'voter' },
      { id: 3, address: '127.0.0.1:15002', role: 'voter' },
    ],
    peerAddresses: [
      { id: 1, address: '127.0.0.1:15000', role: 'voter' },
      { id: 2, address: '127.0.0.1:15001', role: 'voter' },
      { id: 3, address: '127.0.0.1:15002', role: 'voter' },
    ],
    join: null,
    foundsByDefault: false,
    listen: null,
    address: '127.0.0.1:15000',
    etcd: null,
    dialOverrides: [],
    allowHosts: [],
    allowOrigins: [],
    witness: false,
    dataDirectory: 'data/replica-1',
    tls: null,
    insecure: false,
    tickMs: 50,
    electionTimeoutMs: 400,
    heartbeatMs: 100,
    slowLeaderMs: 5_000,
    site: '',
    leaderHoldDownMs: 5_000,
    holdUpgrade: false,
    readmit: 'auto',
    acceptQuorum: 0,
    alpha: 256,
    bootstrapOptions: new Map(),
    inFlightSlots: 8,
    batchBytes: 1_048_576,
    batchCommands: 4_096,
    snapshotSlots: 10_000,
    scrubIntervalMs: 86_400_000,
    history: { ms: 7 * 86_400_000, bytes: 512 * 1024 ** 2 },
    logLevel: 'info',
    logReads: false,
    ephemeral: false,
    chaos: { failRate: 0, intervalMs: 1_000, downMs: 1_000, roles: ['acceptor'] },
    chaosSeed: null,
  });
});

test('every option works as a flag, as an environment variable and in a file, in this order of precedence', async (t) => {
  const directory = t.testdir({});
  for (const name of OPTION_NAMES) {
    const { text, json, read, becomes } = SAMPLES[name];
    const file = join(directory, `${name}.json`);
    writeFileSync(file, JSON.stringify({ [name]: json }));
    const variable = `KVD_${name.toUpperCase().replaceAll('-', '_')}`;
    const rest = others(name);
    t.strictSame(read(await parse([...rest, `--${name}`, text])), becomes, `--${name}`);
    t.strictSame(read(await parse([...rest, `--${name}=${text}`])), becomes, `--${name}=`);
    t.strictSame(read(await parse(rest, { [variable]: text })), becomes, variable);
    t.strictSame(read(await parse([...rest, '--config', file])), becomes, `${name} in a file`);
    t.strictSame(read(await parse(rest, { [variable]: text, KVD_CONFIG: file })), becomes, `${name} in both`);
  }
  const file = join(directory, 'order.json');
  writeFileSync(file, '{"tick-ms": 11, "alpha": 111}');
  const env = { KVD_TICK_MS: '12', KVD_CONFIG: file };
  t.equal((await parse(REQUIRED, env)).tickMs, 12, 'the environment goes before the file');
  t.equal(
    (await parse([...REQUIRED, '--tick-ms', '13'], env)).tickMs,
    13,
    'a flag goes before the environment',
  );
  t.equal((await parse(REQUIRED, env)).alpha, 111, 'the file goes before the default');
  t.equal((await parse(REQUIRED, { KVD_TICK_MS: '' })).tickMs, 50, 'an empty variable is none');
  const { heartbeatMs, tickMs } = await parse([...REQUIRED, '--election-timeout-ms', '200']);
  t.strictSame([heartbeatMs, tickMs], [50, 25], 'shorter times for a shorter election timeout');
  t.equal(
    (await parse(REQUIRED, { KVD_PORT: 'tcp://10.0.0.1:1', KVD_SERVICE_HOST: 'x' })).id,
    1,
    'foreign KVD_ names',
  );
});

test('TLS needs a certificate, its key and a CA', async (t) => {
  const files = ['--tls-cert', 'c', '--tls-key', 'k', '--tls-ca', 'a'];
  t.strictSame((await parse([...REQUIRED, ...files])).tls, {
    paths: { cert: 'c', key: 'k', ca: 'a' },
    mode: 'require',
    clients: 'optional',
  });
  t.equal(await refusal(t, [...REQUIRED, ...files.slice(0, 4)]), '--tls-cert requires --tls-ca');
  t.equal(await refusal(t, [...REQUIRED, ...files.slice(4)]), '--tls-ca requires --tls-cert and --tls-key');
  t.match(await refusal(t, [...REQUIRED, '--tls', 'accept']), '--tls requires --tls-cert and');
  t.match(
    await refusal(t, [...REQUIRED, ...files, '--tls', 'off']),
    '--tls must be require or accept: "off"',
  );
});

test('a configuration file is read in any encoding, or the error says what is wrong', async (t) => {
  const file = join(t.testdir(), 'kvd.json');
  const text = '{\n  "data": "/srv/données"\n}\n';
  const withFile = [...REQUIRED.slice(0, 4), '--config', file];
  for (const bytes of [
    Buffer.from(`\uFEFF${text}`),
    Buffer.from(`\uFEFF${text.replaceAll('\n', '\r\n')}`, 'utf16le'),
    Buffer.from(`\uFEFF${text}`, 'utf16le').swap16(),
    Buffer.from(text.replaceAll('\n', '\r')),
  ]) {
    writeFileSync(file, bytes);
    t.equal((await parse(withFile)).dataDirectory, '/srv/données');
  }
  for (const [content, why] of [
    [Buffer.from(text, 'latin1'), /kvd\.json: line 2: not UTF-8 text; save it as UTF-8/],
    [text.replaceAll('"', '”'), /not JSON: line 2, column 3: unexpected <U\+201D>/],
    [text.replace('"\n', '",\n'), /not JSON: line 3, column 1: expected a name in double quotes, found }/],
  ] as const) {
    writeFileSync(file, content);
    t.match(await refusal(t, withFile), why);
  }
});

test('~ is the home directory, unless an earlier version created a directory of that name', async (t) => {
  const home = t.testdir({ 'kvd.json': '{"data":"~/x"}', here: { '~': { old: {} } } });
  const before = { cwd: process.cwd(), home: process.env['HOME'] };
  t.teardown(() => {
    process.chdir(before.cwd);
    process.env['HOME'] = before.home;
  });
  process.chdir(join(home, 'here'));
  process.env['HOME'] = home;
  const rest = REQUIRED.slice(0, 4);
  const data = async (argv: readonly string[], env: Env = {}) =>
    (await parse([...rest, ...argv], env)).dataDirectory;
  t.equal(await data(['--config', '~/kvd.json']), join(home, 'x'));
  t.equal(await data([], { KVD_DATA: '~/a/b' }), join(home, 'a/b'));
  t.equal(await data(['--data=~x']), '~x');
  t.equal(await data(['--data=./~/x']), './~/x');
  t.equal(await data(['--data=~/old']), '~/old', 'the data of before is still found');
});

test('the list of founding members is parsed strictly', async (t) => {
  const peers = (list: string) => ['--id', '1', '--data', 'd', '--peers', list];
  t.strictSame((await parse(peers(' 2=b:2/witness , 3=c:3,1=[FE80::1]:1'))).peers, [
    { id: 1, address: '[FE80::1]:1', role: 'voter' },
    { id: 2, address: 'b:2', role: 'witness' },
    { id: 3, address: 'c:3', role: 'voter' },
  ]);
  const refused: readonly (readonly [string, RegExp])[] = [
    ['1=a:1,1=b:2', /replica 1 is listed twice/],
    ['1=a:1,2=a:1', /replicas 1 and 2 have the same address a:1/],
    ['2=a:1', /does not list this replica \(--id 1\): 2=a:1/],
    ['2=a:0', /the port must be from 1 to 65535, not "0"/],
    ['1=a:65536', /the port must be from 1 to 65535/],
    ['1=a:http', /the port must be from 1 to 65535, not "http"/],
    ['1=a', /"a" is not HOST:PORT: the port is missing/],
    ['1=:7', /the host is missing/],
    ['1=::1:7', /an IPv6 address goes in brackets/],
    ['1=[::1]', /the port is missing/],
    ['1=[:g]:1', /an IPv6 address goes in brackets/],
    ['1=a b:1', /"a b" is not a host name/],
    ['a:1', /"a:1" is not ID=HOST:PORT/],
    ['0=a:1', /"0=a:1" is not ID=HOST:PORT/],
    ['1=a:1,', /"" is not ID=HOST:PORT/],
    ['1=a:1/learner', /the port must be from 1 to 65535, not "1\/learner"/],
    ['1=a:1/witness', /no voter that holds the data would remain/],
    ['1=a:1,2=b:2/witness,3=c:3/witness', /2 witnesses would be a quorum by themselves/],
    ['1=a:1,2147483648=b:1', /positive number/],
    [Array.from({ length: 65 }, (_, i) => `${i + 1}=h:${i + 1}`).join(','), /65 members; the limit is 64/],
  ];
  for (const [list, why] of refused) t.match(await refusal(t, peers(list)), why, list);
});

test('a joining replica needs a reachable address, and rejects founding options', async (t) => {
  const joins = (...more: readonly string[]) => ['--id', '4', '--data', 'd', '--join', 'a:1,b:2', ...more];
  t.match(await parse(joins('--listen', 'd:4')), {
    peers: null,
    join: ['a:1', 'b:2'],
    address: 'd:4',
    witness: false,
  });
  const advertised = await parse(joins('--listen', '0.0.0.0:4', '--advertise', 'd:4', '--witness'));
  t.match(advertised, { address: 'd:4', witness: true });
  t.strictSame(
    (await parse(joins('--listen', 'b:2'))).join,
    ['a:1'],
    'a list that all are given names itself too',
  );
  t.strictSame(
    await parse(['--id', '4', '--data', 'd', '--listen', 'd:4']).then(({ address }) => address),
    null,
  );
  const refused: readonly (readonly [readonly string[], RegExp])[] = [
    [joins(), /--join needs --advertise or --listen/],
    [
      joins('--listen', '0.0.0.0:4'),
      /--listen 0\.0\.0\.0:4 is an address to bind, and not one that peers can reach/,
    ],
    [joins('--listen', '[::]:4'), /specify --advertise too/],
    [joins('--listen', 'd:4', '--peers', PEERS), /only one of them can be given/],
    [joins('--listen', 'd:4', '--accept-quorum', '2'), /takes effect only when a cluster is founded/],
    [
      ['--id', '4', '--data', 'd', '--join', 'd', '--listen', 'd:4'],
      /"d" is not HOST:PORT: the port is missing/,
    ],
  ];
  for (const [argv, why] of refused) t.match(await refusal(t, argv), why, argv.join(' '));
});

test('an address that no client can connect to is refused, with the reason', async (t) => {
  const joining = ['--id', '4', '--data', 'd', '--join'];
  const refused: readonly (readonly [readonly string[], RegExp])[] = [
    [
      ['--id', '1', '--data', 'd', '--peers', '1=kvd.1:7'],
      /"kvd\.1:7": a host that ends in a number must be an IPv4 address/,
    ],
    [['--id', '1', '--data', 'd', '--peers', '1=a:7,2=10.0.0.300:7'], /"10\.0\.0\.300" is not/],
    [
      ['--id', '1', '--data', 'd', '--peers', '1=[fe80::1%eth0]:7'],
      /%eth0 is a zone id, which is valid on one machine only/,
    ],
    [[...REQUIRED, '--advertise', 'a..b:7'], /"a\.\.b" is not a host name/],
    [[...REQUIRED, '--dial', '2=kvd.0x2:7'], /ends in a number/],
    [[...joining, 'kvd.1:7', '--listen', 'a:7'], /--join must be .*ends in a number/],
    [[...joining, 'a:7', '--listen', '[fe80::1%eth0]:7'], /specify --advertise too/],
    [[...joining, 'a:7', '--listen', '[::0]:7'], /specify --advertise too/],
  ];
  for (const [argv, why] of refused) t.match(await refusal(t, argv), why);
  t.match((await parse([...REQUIRED, '--listen', '[fe80::1%eth0]:7'])).listen, { host: 'fe80::1%eth0' });
});

test('the entry of a founding member gives its address and role; --advertise changes the address', async (t) => {
  t.equal((await parse([...REQUIRED, '--listen', '0.0.0.0:1'])).address, '127.0.0.1:15000');
  t.equal((await parse([...REQUIRED, '--advertise', 'moved:1'])).address, 'moved:1');
  const later = await parse(['--id', '1', '--data', 'd']);
  t.match(later, { address: null, witness: null, peers: null, join: null }, 'as written down');
  t.equal((await parse(['--id', '1', '--data', 'd', '--witness'])).witness, true);
  const asWitness = PEERS.replace('15002', '15002/witness');
  t.equal((await parse(['--id', '3', '--data', 'd', '--peers', asWitness])).witness, true);
  t.equal((await parse(['--id', '1', '--data', 'd', '--peers', asWitness])).witness, false);
});

test('--allow-host and --allow-origin accept several values and validate them', async (t) => {
  const flags = [
    '--allow-host',
    'a.example',
    '--allow-host=b.example,c.example',
    '--allow-host',
    'a.example',
  ];
  t.strictSame((await parse([...REQUIRED, ...flags])).allowHosts, ['a.example', 'b.example', 'c.example']);
  const env = { KVD_ALLOW_ORIGIN: 'tauri://localhost,https://a.example' };
  t.strictSame((await parse(REQUIRED, env)).allowOrigins, ['tauri://localhost', 'https://a.example']);
  for (const name of [
    'http://a.example',
    'a.example:80',
    '*',
    '*.example',
    'a b',
    'a.example,',
    'a@b',
    '[::1]',
  ])
    t.match(
      await refusal(t, [...REQUIRED, '--allow-host', name]),
      /--allow-host must be the name of a host: "/,
    );
  for (const url of [
    '*',
    'null',
    'app.example.com',
    'localhost:3000',
    'https://*.example.com',
    'file:///x',
    'http://',
  ])
    t.match(
      await refusal(t, [...REQUIRED, '--allow-origin', url]),
      /--allow-origin must be the URL of a page: "/,
    );
});

test('errors state the allowed values and the source of the invalid one', async (t) => {
  const directory = t.testdir({
    'number.json': '{"tick-ms": "20"}',
    'unknown.json': '{"tickMs": 20}',
    'list.json': '[]',
    'broken.json': '{',
  });
  const file = (name: string): string => join(directory, name);
  const refused: readonly (readonly [readonly string[], Env, RegExp])[] = [
    [[], {}, /--id is missing/],
    [['--id', '1'], {}, /--data is missing/],
    [
      [...REQUIRED, '--tick-ms', 'fast'],
      {},
      /--tick-ms must be an integer from 1 to 1000: not "fast" \(on the command/,
    ],
    [[...REQUIRED, '--tick-ms', '0x10'], {}, /not "0x10"/],
    [[...REQUIRED, '--tick-ms', '1.5'], {}, /not 1.5/],
    [[...REQUIRED, '--tick-ms', '0'], {}, /not 0/],
    [[...REQUIRED, '--tick-ms', '-5'], {}, /not -5/],
    [
      REQUIRED,
      { KVD_ALPHA: '4097' },
      /--alpha must be an integer from 1 to 4096: not 4097 \(KVD_ALPHA in the env/,
    ],
    [
      [...REQUIRED, '--chaos-fail-rate', '1.1'],
      {},
      /--chaos-fail-rate must be a number from 0 to 1: not 1.1/,
    ],
    [
      [...REQUIRED, '--chaos-roles', 'leader'],
      {},
      /a list of acceptor, learner, proposer: unknown role "leader"/,
    ],
    [[...REQUIRED, '--chaos-roles', 'learner,learner'], {}, /a role is listed twice/],
    [[...REQUIRED, '--log-level', 'loud'], {}, /one of trace, .*: unknown log level "loud"/],
    [[...REQUIRED, '--data', ' '], {}, /--data is given 2 times/],
    [
      ['--id', '1', '--peers', PEERS, '--data', ' '],
      {},
      /--data must be the path of a directory: it is empty/,
    ],
    [[...REQUIRED, '--speed', '9'], {}, /Unknown argument: speed/],
    [[...REQUIRED, '--tickMs', '9'], {}, /Unknown argument: tickMs/],
    [[...REQUIRED, '--no-alpha'], {}, /Unknown argument: no-alpha/],
    [[...REQUIRED, 'extra'], {}, /Unknown argument: extra/],
    [[...REQUIRED, '--listen'], {}, /Not enough arguments following: listen/],
    [
      [...REQUIRED, '--heartbeat-ms', '10', '--tick-ms', '20'],
      {},
      /--tick-ms \(20\) must not be above --heartbeat-ms \(10\)/,
    ],
    [
      [...REQUIRED, '--heartbeat-ms', '400'],
      {},
      /--heartbeat-ms \(400\) must be below --election-timeout-ms \(400\)/,
    ],
    [
      [...REQUIRED, '--witness'],
      {},
      /--witness: the entry of replica 1 in --peers does not end in \/witness/,
    ],
    [[...REQUIRED, '--witness', 'perhaps'], {}, /--witness must be true or false: not "perhaps"/],
    [[...REQUIRED, '--dial', '2=h:9/witness'], {}, /\/witness is allowed only in the list of peers/],
    [[...REQUIRED, '--readmit', 'never'], {}, /--readmit must be auto or manual: "never" is not allowed/],
    [[...REQUIRED, '--site', 'a,b'], {}, /--site must be a site name/],
    [[...REQUIRED, '--accept-quorum', '0'], {}, /--accept-quorum must be an integer from 1 to 64: not 0/],
    [
      [...REQUIRED, '--accept-quorum', '4'],
      {},
      /an accept quorum of 4 needs as many voters, and there would be 3/,
    ],
    [
      [...REQUIRED, '--alpha', '4', '--in-flight-slots', '5'],
      {},
      /--in-flight-slots \(5\) must not be above --alpha/,
    ],
    [[...REQUIRED, '--config', file('none.json')], {}, /--config .*none.json: no such file or directory/],
    [
      [...REQUIRED, '--config', file('number.json')],
      {},
      /--tick-ms must be .*: not "20" \(in .*number.json\)/,
    ],
    [[...REQUIRED, '--config', file('unknown.json')], {}, /unknown name "tickMs"/],
    [[...REQUIRED, '--config', file('list.json')], {}, /must hold one JSON object/],
    [[...REQUIRED, '--config', file('broken.json')], {}, /broken.json: .*JSON/],
  ];
  for (const [argv, env, why] of refused) t.match(await refusal(t, argv, env), why, argv.slice(6).join(' '));
});

test('a small --alpha lowers the default of --in-flight-slots', async (t) => {
  t.equal((await parse([...REQUIRED, '--alpha', '4'])).inFlightSlots, 4);
});

test('a switch without a value is on, and "false" turns it off', async (t) => {
  const joins = ['--id', '4', '--data', 'd', '--join', 'a:1', '--listen', 'd:4'];
  t.equal((await parse([...joins, '--witness', '--alpha', '4'])).witness, true);
  t.equal((await parse([...joins, '--witness=false'], { KVD_WITNESS: 'true' })).witness, false);
  t.equal((await parse(joins, { KVD_WITNESS: '' })).witness, false, 'an empty variable is none');
});

test('-f injects acceptor failures, at a default rate of 0.25', async (t) => {
  const failing = async (...flags: string[]) => {
    const { failRate, roles } = (await parse([...flags, ...REQUIRED])).chaos;
    return [failRate, ...roles];
  };
  t.strictSame(await failing('-f'), [0.25, 'acceptor']);
  t.strictSame(await failing('-f', '0.05'), [0.05, 'acceptor']);
  t.match(await refusal(t, [...REQUIRED, '-f', '2']), /--chaos-fail-rate must be a number from 0 to 1/);
  t.match(await refusal(t, [...REQUIRED, '-f', '--chaos-fail-rate', '0.1']), /specify only one of them/);
});

test('--help shows every option, --version the version', async (t) => {
  const help = await parseCommandLine(['--help'], {}, '1.2.3');
  if (help.type !== 'print') throw new Error('--help ran');
  for (const name of OPTION_NAMES) t.match(help.text, `--${name}`);
  t.match(help.text, /--config/);
  t.match(help.text, /\[1048576\]/);
  const version = await parseCommandLine(['--version'], {}, '1.2.3');
  t.strictSame(version, { type: 'print', text: '1.2.3' });
});

test('messages are English in every locale', async (t) => {
  const { LC_ALL } = process.env;
  t.teardown(() => {
    if (LC_ALL === undefined) delete process.env.LC_ALL;
    else process.env.LC_ALL = LC_ALL;
  });
  process.env.LC_ALL = 'de_DE.UTF-8';
  t.match(await refusal(t, [...REQUIRED, '--speed', '9']), 'Unknown argument: speed');
});
