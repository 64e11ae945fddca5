/** Tests that the tables in the manual match the code: options, exit codes, metrics, HTTP statuses and limits. */
import { readFileSync, writeFileSync } from 'node:fs';
import { LogMetrics } from '@kvd/host';
import { test } from 'tap';
import { EXIT } from '../src/process/exit-codes.js';
import { DEFAULT_HTTP_LIMITS } from '../src/http/http-limits.js';
import { Metrics } from '../src/metrics/metrics.js';
import { RequestMeter } from '../src/metrics/request-meter.js';
import { OPTION_NAMES } from '../src/options/option-table.js';
import { parseCommandLine } from '../src/options/options.js';
import { FakeReplica } from './fake-replica.js';
import path from 'node:path';
import * as protocol from '@kvd/store-protocol';

const pageOf = (name: string): string =>
  readFileSync(new URL(`../../../../docs/${name}.md`, import.meta.url), 'utf8');
const rowsOf = (name: string): string[] =>
  pageOf(name)
    .split('\n')
    .filter((line) => line.startsWith('| '));

const deploy = pageOf('guide/DEPLOY');
const configuration = pageOf('reference/OPTIONS');

test('every flag that DEPLOY and OPTIONS name exists', async (t) => {
  const names = [...(deploy + configuration).matchAll(/`--([a-z][a-z-]*)/g)].map(([, name = '']) => name);
  t.ok(names.length > 10);
  const known: readonly string[] = [...OPTION_NAMES, 'help', 'version', 'config'];
  for (const name of new Set(names)) t.ok(known.includes(name), `--${name}`);
});

test('the kvd command lines in DEPLOY.md and SIZING.md are valid', async (t) => {
  // They are parsed but not run, because their addresses belong to other machines.
  const commandLines = (deploy + pageOf('guide/SIZING')).match(/^kvd --.*$/gm) ?? [];
  t.ok(commandLines.length > 0);
  for (const line of commandLines)
    t.match(await parseCommandLine(line.split(' ').slice(1), {}, ''), { type: 'run' }, line);
});

test('the example configuration file in OPTIONS is valid', async (t) => {
  const [, json = ''] = /^```json\n([^]*?)^```$/m.exec(configuration) ?? [];
  const file = path.join(t.testdir(), 'kvd.json');
  writeFileSync(file, json);
  const parsed = await parseCommandLine(['--config', file], {}, '');
  t.match(parsed, { type: 'run', options: { id: 1, witness: true, tickMs: 20 } });
});

test('OPTIONS explains every exit code of kvd', async (t) => {
  const rows = rowsOf('reference/OPTIONS');
  for (const [name, code] of Object.entries(EXIT))
    t.equal(rows.filter((row) => row.startsWith(`| ${code} |`)).length, 1, `${name}: ${code}`);
});

test('every metric that the operations pages name exists', async (t) => {
  const replica = new FakeReplica();
  const metrics = new Metrics(1, '1.2.3', new RequestMeter(replica), {
    status: () => replica.status(),
    keys: () => 4,
    clockOffsetMs: () => 1_500,
    log: new LogMetrics({
      peers: () => [],
      slowMs: () => 0,
      diskSpace: () => ({
        disk: { freeBytes: 5, totalBytes: 9 },
        dataBytes: 3,
        isReserveReleased: false,
        repairs: [],
      }),
      tls: () => ({ certExpires: '2030-01-01T00:00:00.000Z', caExpires: '2040-01-01T00:00:00.000Z' }),
    }),
    chaosKills: () => 0,
    httpRequests: () => 0,
    clients: () => ({ connections: 0, bytesIn: 0, bytesOut: 0 }),
    etcdBytes: () => undefined,
    recentLag: () => ({ p50: 0, p99: 0, max: 0 }),
    plainConnections: () => 0,
  });
  const known = metrics.descriptions('own').map(({ name }) => name);
  const names =
    ['guide/MONITORING', 'guide/SIZING', 'guide/TROUBLESHOOTING', 'reference/ALERTS']
      .map(pageOf)
      .join('')
      .match(/\bkvd_[a-z_]+/g) ?? [];
  t.ok(names.length > 10);
  for (const name of new Set(names)) t.ok(known.includes(name), name);
});

/** Error codes that never appear in an HTTP response. */
const ELSEWHERE = [
  'KVD_JOB_CANCELED',
  'KVD_JOB_FAILED',
  'KVD_NONDETERMINISTIC',
  'KVD_MACHINE_FAILED',
  'KVD_BAD_FRAME',
  'KVD_PROTOCOL_VERSION',
  'KVD_WRONG_CLUSTER',
  'KVD_CLOSED',
];

test('ERRORS explains every error, and gives its HTTP status', async (t) => {
  const statuses: Record<string, number> = {};
  for (const row of rowsOf('reference/ERRORS')) {
    const [, codes = '', status] = /^\| (`KVD_[^|]*) \| (\d{3}) \|/.exec(row) ?? [];
    for (const [code] of codes.matchAll(/KVD_[A-Z_]+/g)) statuses[code] = Number(status);
  }
  const wanted = Object.entries(protocol.ERRORS)
    .filter(([code]) => !ELSEWHERE.includes(code))
    .map(([code, { httpStatus }]) => [code, httpStatus]);
  t.same(statuses, Object.fromEntries(wanted));
});

test('LIMITS matches the limits in the code', async (t) => {
  const count = (value: number): string => value.toLocaleString('en');
  const kib = (bytes: number): string =>
    bytes < 2 ** 20 ? `${bytes / 2 ** 10} KiB` : `${bytes / 2 ** 20} MiB`;
  const { connections, requests, listings } = DEFAULT_HTTP_LIMITS;
  const wanted: Readonly<Record<string, readonly string[]>> = {
    'key size': [kib(protocol.KEY_BYTES_MAX)],
    'value size': [kib(protocol.VALUE_BYTES_MAX)],
    'transaction size': [kib(protocol.REQUEST_BYTES_MAX)],
    compares: [`${count(protocol.TXN_COMPARES_MAX)} on keys`, `${protocol.TXN_RANGE_COMPARES_MAX} on ranges`],
    'keys in compared ranges': [
      `${count(protocol.RANGE_COMPARE_KEYS_MAX)} in one`,
      `${count(protocol.TXN_COMPARED_KEYS_MAX)} in total`,
    ],
    'operations in a branch': [count(protocol.TXN_OPERATIONS_MAX), `${protocol.TXN_RANGES_MAX} on ranges`],
    'data returned by gets': [kib(protocol.TXN_RESULT_BYTES_MAX), kib(protocol.TXN_STORED_RESULT_BYTES_MAX)],
    leases: [count(protocol.LEASES_MAX)],
    'keys attached to one lease': [count(protocol.LEASE_KEYS_MAX)],
    'sessions (one for each client that writes)': [count(protocol.SESSIONS_MAX)],
    'idempotency keys (the HTTP header `Idempotency-Key`, and the `id` of a journal append)': [
      `${protocol.STORED_RESULTS_BYTES_MAX / 1024 ** 3} GiB`,
      `${protocol.IDEMPOTENCY_KEY_BYTES_MAX} bytes`,
    ],
    'principal (the author of a change)': [`${protocol.PRINCIPAL_BYTES_MAX} bytes`],
    'reason for a change': [kib(protocol.REASON_BYTES_MAX)],
    'journals and queues in a cluster': [count(protocol.JOURNALS_MAX)],
    'job id': [kib(protocol.JOB_ID_BYTES_MAX)],
    'attempts of a job': [count(protocol.JOB_ATTEMPTS_MAX)],
    'steps of a job': [count(protocol.JOB_STEPS_MAX)],
    'concurrency of a worker': [count(protocol.WORKER_CONCURRENCY_MAX)],
    tokens: [count(protocol.TOKENS_MAX)],
    'name of a token': [`${protocol.TOKEN_NAME_BYTES_MAX} bytes`],
    'members of a cluster': [String(protocol.MEMBERS_MAX)],
    'connections on each port': [count(connections)],
    'requests in flight': [count(protocol.SESSION_IN_FLIGHT_MAX)],
    'concurrent HTTP requests': [count(requests)],
    'concurrent scans, searches, history reads and restores': [count(listings)],
    watches: [count(protocol.WATCHES_PER_CONNECTION_MAX), count(protocol.WATCHES_MAX)],
  };
  const rows = rowsOf('reference/LIMITS');
  for (const [name, values] of Object.entries(wanted)) {
    const row = rows.find((each) => each.startsWith(`| ${name} |`)) ?? '';
    for (const value of values) t.match(row, value, `${name}: ${value}`);
  }
  t.match(configuration, `last ${count(protocol.DEFAULT_KEEP_REVISIONS)} revisions`);
});
