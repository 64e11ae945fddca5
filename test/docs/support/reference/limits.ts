/** The tables of docs/reference/LIMITS.md. Each figure comes from the constant that enforces it. */
import * as limits from '@kvd/store-protocol';
import { DEFAULT_CLIENT_LISTENER_LIMITS } from '../../../../packages/store/daemon/src/clients/client-connection.js';
import {
  DEFAULT_HTTP_LIMITS,
  TRANSFER_BYTES_MAX,
} from '../../../../packages/store/daemon/src/http/http-limits.js';
import { type Reference, row, table } from './markdown.js';
import { constantOf } from './source.js';

const clientChecks = constantsIn('sdk/client/src/checks.ts');
const errorCodec = constantsIn('sdk/client/src/jobs/replay/error-codec.ts');
const contender = constantsIn('sdk/client/src/ownership/contender.ts');
const reads = constantsIn('sdk/client/src/reads.ts');
const resultCache = constantsIn('sdk/client/src/replicate/result-cache.ts');
const callLimiter = constantsIn('store/etcd/src/http2/call-limiter.ts');
const responseMemory = constantsIn('store/etcd/src/kv/response-memory.ts');
const txnValidation = constantsIn('store/etcd/src/kv/txn-validation.ts');
const topology = constantsIn('tools/kvctl/src/cluster/topology.ts');
const jsonFile = constantsIn('tools/kvctl/src/load/json.ts');
const loadedFile = constantsIn('tools/kvctl/src/load/read.ts');
const settings = constantsIn('tools/kvctl/src/load/settings.ts');
const tomlLimits = constantsIn('tools/kvctl/src/load/toml-limits.ts');
const parsedFile = constantsIn('tools/kvctl/src/load/parsed-file.ts');
const csv = constantsIn('tools/kvctl/src/load/csv.ts');
const jsonReader = constantsIn('common/store-protocol/src/json/json-reader.ts');
const yaml = constantsIn('tools/kvctl/src/load/yaml.ts');
const emitEach = constantsIn('tools/kvctl/src/program/emit-each.ts');
const script = constantsIn('tools/kvctl/src/script/operations.ts');
const httpServer = constantsIn('store/daemon/src/http/http-server.ts');
const respond = constantsIn('log/host/src/http/respond.ts');
const logShipper = constantsIn('log/host/src/shipping/log-shipper.ts');
const snapshotRoutes = constantsIn('store/daemon/src/http/routes/backup/snapshot-routes.ts');
const searchRoutes = constantsIn('store/daemon/src/http/routes/kv/search-routes.ts');
const watchRoutes = constantsIn('store/daemon/src/http/routes/kv/watch-routes.ts');
const jobHistory = constantsIn('store/daemon/src/http/routes/queues/job-history.ts');
const jobWaits = constantsIn('store/daemon/src/http/routes/queues/job-waits.ts');
const requestRouter = constantsIn('log/core/src/requests/request-router.ts');
const reader = constantsIn('log/machine/src/calls/reader.ts');
const submitter = constantsIn('log/machine/src/calls/submitter.ts');
const machineValues = constantsIn('common/protocol/src/machine/values.ts');
const jobQuota = constantsIn('common/store-protocol/src/auth/job-quota.ts');
const cron = constantsIn('common/store-protocol/src/cron/expression.ts');
const sites = constantsIn('common/protocol/src/membership/sites.ts');
const jobEvents = constantsIn('common/store-protocol/src/operations/job-events.ts');
const jobOptions = constantsIn('common/store-protocol/src/queue/job-options.ts');
const queueChanges = constantsIn('common/store-protocol/src/queue/queue-changes.ts');
const requestServer = constantsIn('store/service/src/requests/request-server.ts');
const deleteRanges = constantsIn('store/state/src/kv/delete-ranges.ts');

const YEAR_MS = 365 * 86_400_000;

/** The limits of each section of the page, by what they limit. */
const SECTIONS: Readonly<Record<string, () => Record<string, string>>> = {
  keys: () => ({
    'key size': `${size(limits.KEY_BYTES_MAX)}; a key cannot be empty`,
    'value size': size(limits.VALUE_BYTES_MAX),
    'keys that `list()` returns without a `limit`': count(reads('LIST_MAX')),
    'one deletion of a prefix or range, or one erasure': `${count(deleteRanges('DELETE_RANGE_KEYS_MAX'))} keys or ${size(deleteRanges('DELETE_RANGE_BYTES_MAX'))}`,
    'erasure records, until you remove old ones': `${size(limits.ERASURE_RECORDS_BYTES_MAX)} in the cluster`,
    'principal (the author of a change)': size(limits.PRINCIPAL_BYTES_MAX),
    'reason for a change': size(limits.REASON_BYTES_MAX),
    'timeout of an operation': duration(limits.TIMEOUT_MS_MAX),
  }),
  transactions: () => ({
    'transaction size': size(limits.REQUEST_BYTES_MAX),
    compares: `${count(limits.TXN_COMPARES_MAX)} on keys, and ${count(limits.TXN_RANGE_COMPARES_MAX)} on ranges`,
    'keys in compared ranges': `${count(limits.RANGE_COMPARE_KEYS_MAX)} in one range, and ${count(limits.TXN_COMPARED_KEYS_MAX)} in total`,
    'operations in a branch': `${count(limits.TXN_OPERATIONS_MAX)}, including at most ${count(limits.TXN_RANGES_MAX)} on ranges`,
    'data returned by gets': `${size(limits.TXN_RESULT_BYTES_MAX)} in a read-only transaction, and ${size(limits.TXN_STORED_RESULT_BYTES_MAX)} in one that can write`,
    'all deletions together': `${count(deleteRanges('TXN_DELETED_KEYS_MAX'))} keys or ${size(deleteRanges('TXN_DELETED_BYTES_MAX'))}`,
    'operations in a transaction of the etcd API': `${count(txnValidation('OPERATIONS_MAX'))} in a branch, and ${count(txnValidation('ALL_OPERATIONS_MAX'))} in all nested branches together`,
  }),
  leases: () => ({
    leases: count(limits.LEASES_MAX),
    'TTL of a key': `about ${Math.round(limits.KEY_TTL_MS_MAX / YEAR_MS)} years. Such keys use no lease, and their number is not limited`,
    'TTL of a lease': `${duration(limits.LEASE_TTL_MS_MIN)} to ${duration(limits.LEASE_TTL_MS_MAX)}`,
    'keys attached to one lease': count(limits.LEASE_KEYS_MAX),
    'value of a lock or an election': size(contender('OWNER_BYTES_MAX')),
    'sessions (one for each client that writes)': `${count(limits.SESSIONS_MAX)} in memory. Further ones are kept on disk`,
    'time that a session outlives a client that was not closed': duration(limits.SESSION_TTL_MS),
    'idempotency keys (the HTTP header `Idempotency-Key`, and the `id` of a journal append)': `up to ${size(limits.IDEMPOTENCY_KEY_BYTES_MAX)} each, and ${size(limits.STORED_RESULTS_BYTES_MAX)} of disk space for each token`,
    'time that an idempotency key is remembered': duration(limits.IDEMPOTENCY_TTL_MS),
  }),
  jobs: () => ({
    'journals and queues in a cluster': `${count(limits.JOURNALS_MAX)} together. A queue counts while it has jobs, workers, schedules or settings, and a journal while it has a retention policy`,
    'journals without a retention policy': `no limit, except that a token with a storage quota cannot create one once it has ${count(limits.JOURNALS_MAX)} journals and queues, or as many as its \`--max-keys\` if that is more`,
    'name of a journal or queue': size(limits.JOURNAL_NAME_BYTES_MAX),
    'journal entry': size(limits.VALUE_BYTES_MAX),
    'entries in one `appendAll()`': `${count(limits.TXN_OPERATIONS_MAX)}, within the size of a transaction`,
    'job data': `${size(limits.VALUE_BYTES_MAX)} minus ${size(limits.VALUE_BYTES_MAX - limits.JOB_DATA_BYTES_MAX)}`,
    'result or progress of a job': `about ${size(limits.VALUE_BYTES_MAX)} each, as JSON`,
    'result or error of a job whose token has reached its quota': size(
      jobQuota('EXEMPT_JOB_VALUE_BYTES_MAX'),
    ),
    'stored error of an attempt': `truncated to ${count(jobEvents('ERROR_LENGTH_MAX'))} characters`,
    'stored error of a step, with its causes and fields': `truncated to about ${count(errorCodec('DEFAULT_CHARACTERS_MAX'))} characters`,
    'job id': size(limits.JOB_ID_BYTES_MAX),
    'jobs or groups in a queue': 'no fixed limit; each job takes memory on every replica',
    'attempts of a job': count(limits.JOB_ATTEMPTS_MAX),
    'priority of a job': `±${count(jobOptions('JOB_PRIORITY_MAX'))}`,
    'delay, sleep, backoff, attempt timeout or retention of a job': duration(limits.JOB_DELAY_MS_MAX),
    'nesting in the data, result, progress or steps of a job': `${count(limits.JSON_DEPTH_MAX)} levels of arrays and objects`,
    'steps of a job': `${count(limits.JOB_STEPS_MAX)}, each of up to ${size(limits.VALUE_BYTES_MAX)}. A failed attempt of a step counts as a step`,
    'sleeps, waits for signals and child jobs of a job': `${count(limits.JOB_WAITS_MAX)} together. The backoff of a step counts as a wait`,
    'signals that a job has not received': `${count(limits.JOB_SIGNALS_MAX)}, each of about ${size(limits.VALUE_BYTES_MAX)} at most`,
    'name of a group': size(limits.GROUP_NAME_BYTES_MAX),
    'name of a signal': size(limits.SIGNAL_NAME_BYTES_MAX),
    'name of a wait': `${size(limits.WAIT_NAME_BYTES_MAX)}, including its number`,
    'steps, waits and signals of all the jobs that one command deletes': count(limits.DELETED_STEPS_MAX),
    'descendants that are erased together with a job': `${count(limits.ERASED_DESCENDANTS_MAX)}, with ${count(deleteRanges('DELETE_RANGE_KEYS_MAX'))} keys`,
    'concurrency of a worker': count(limits.WORKER_CONCURRENCY_MAX),
    'cron expression': `${count(limits.CRON_LENGTH_MAX)} characters; each field may have ${count(limits.CRON_FIELD_ITEMS_MAX)} different items of up to ${count(cron('ITEM_LENGTH_MAX'))} characters`,
    'cron expression and options of a schedule, as JSON': size(queueChanges('SCHEDULE_BYTES_MAX')),
    'record of a schedule or a worker': size(limits.QUEUE_RECORD_BYTES_MAX),
  }),
  objects: () => ({
    'name of a replicated object': size(limits.JOURNAL_NAME_BYTES_MAX - 'object/'.length),
    'command, as JSON': `${size(limits.VALUE_BYTES_MAX)}, minus its \`id\` and about 100 bytes`,
    'command ids': `${size(clientChecks('ID_BYTES_MAX'))} each, and ${count(resultCache('IDS_MAX'))} within an hour for each object`,
    'results kept for a process that has fallen behind': `the last ${count(resultCache('RECENT_RESULTS_MAX'))}, and those of commands with an \`id\``,
    'state and kept results, as JSON':
      'not enforced. They must fit into the memory of each process, and into one string (about 512 MiB)',
  }),
  log: () => ({
    'a command, encoded': `${size(limits.VALUE_BYTES_MAX)} (\`KVD_TOO_LARGE\`)`,
    'a result, encoded': `${size(limits.VALUE_BYTES_MAX)} (\`KVD_RESULT_LOST\`)`,
    'nesting in a command or a result': `${count(machineValues('DEPTH_MAX'))} levels`,
    'pending commands at one replica': `${count(submitter('PENDING_COMMANDS_MAX'))}, or ${size(submitter('PENDING_BYTES_MAX'))} (\`KVD_OVERLOADED\`)`,
    'pending reads at one replica': `${count(reader('PENDING_READS_MAX'))} (\`KVD_OVERLOADED\`)`,
    'an `id`': `${size(limits.IDEMPOTENCY_KEY_BYTES_MAX)} (\`KVD_BAD_REQUEST\`)`,
    'memory for the ids within `idRetentionMs`, each with its result and about 40 bytes': `${size(submitter('ID_BYTES_MAX'))} (\`KVD_OVERLOADED\` for a new \`id\`)`,
  }),
  members: () => ({
    'members of a cluster': count(limits.MEMBERS_MAX),
    'name of a site': size(sites('SITE_BYTES_MAX')),
    tokens: `${count(limits.TOKENS_MAX)}. At the limit, creating a token revokes the one that expired first, if any has expired`,
    'name of a token': size(limits.TOKEN_NAME_BYTES_MAX),
    'permissions of a token': `${count(limits.TOKEN_GRANTS_MAX)} on prefixes, and as many on ranges`,
    roles: `${count(limits.ROLES_MAX)}, each with ${count(limits.ROLE_GRANTS_MAX)} permissions. A token can have ${count(limits.TOKEN_ROLES_MAX)} roles`,
  }),
  connections: () => ({
    'connections on each port': `${count(DEFAULT_HTTP_LIMITS.connections)}, or fewer if the limit on open files is low`,
    'requests in flight': `${count(DEFAULT_CLIENT_LISTENER_LIMITS.requestsMax)} on one connection, and ${count(requestServer('OUTSTANDING_MAX'))} in total`,
    'writes waiting to enter the log': size(requestRouter('QUEUE_BYTES_MAX')),
    watches: `${count(limits.WATCHES_PER_CONNECTION_MAX)} on one connection, and ${count(limits.WATCHES_MAX)} in total`,
    'concurrent backups': count(snapshotRoutes('SNAPSHOTS_MAX')),
    'concurrent streams of the log to archives': count(logShipper('READERS_MAX')),
    'concurrent calls of the etcd API': `${count(callLimiter('CONCURRENT_CALLS_MAX'))} on one connection`,
    'keys and values in a response of the etcd API': `${size(responseMemory('RESPONSE_BYTES_MAX'))}, counting ${size(responseMemory('ENTRY_OVERHEAD_BYTES'))} more for each key`,
  }),
  http: () => ({
    'concurrent HTTP requests': `${count(DEFAULT_HTTP_LIMITS.requests)}, including at most ${count(watchRoutes('STREAMS_MAX'))} watches`,
    'concurrent scans, searches, history reads and restores': `${count(DEFAULT_HTTP_LIMITS.listings)}; further ones wait for up to ${duration(DEFAULT_HTTP_LIMITS.listingWaitMs)}`,
    'large bodies in transit': `${size(TRANSFER_BYTES_MAX / 2)} in total, with the incomplete messages of WebSockets`,
    'unread responses': `${size(TRANSFER_BYTES_MAX / 2)} in total, with those of WebSockets; further large reads are refused`,
    'path and headers': size(httpServer('HEADER_BYTES_MAX')),
    'search text': `${size(searchRoutes('TEXT_BYTES_MAX'))}, or ${size(searchRoutes('IGNORE_CASE_BYTES_MAX'))} with \`ignore_case\``,
    'data that one search request examines': `about ${count(searchRoutes('KEYS_MAX'))} keys or ${size(searchRoutes('BYTES_MAX'))}`,
    'history of a job in one response': size(jobHistory('HISTORY_BYTES_MAX')),
    'waits of a job in one response': `${size(jobWaits('WAITS_BYTES_MAX'))}; further ones are left out`,
    'time to send the headers': duration(DEFAULT_HTTP_LIMITS.headersMs),
    'time to send the whole request': duration(DEFAULT_HTTP_LIMITS.requestMs),
    'time that a response may remain unread': duration(respond('STALLED_RESPONSE_MS')),
  }),
  load: () => ({
    'file size': `${size(loadedFile('WHOLE_BYTES_MAX'))}; a JSON lines file may have any size, with up to ${size(jsonFile('LINE_BYTES_MAX'))} per line`,
    nesting: `${count(settings('DEPTH_MAX'))} levels in YAML and TOML, and ${count(limits.JSON_DEPTH_MAX)} in JSON`,
    'entries, rows or settings, including empty ones': count(parsedFile('ENTRIES_MAX')),
    'columns of a table': count(csv('COLUMNS_MAX')),
    'values in a JSON document': count(jsonReader('JSON_VALUES_MAX')),
    'keys and values of all settings': `${size(settings('EXPANDED_LENGTH_ALWAYS_ALLOWED'))}, or ${count(settings('EXPANSION_FACTOR_MAX'))} times the file size if that is more`,
    'indicators in YAML (commas, opening brackets, and `:`, `-` or `?` before a space)': count(
      yaml('INDICATORS_MAX'),
    ),
    'names that the merge keys of a YAML file copy': count(yaml('MERGED_NAMES_MAX')),
    'tokens in TOML (names, values and punctuation)': count(tomlLimits('TOKENS_MAX')),
    'a string or number in TOML': `${count(tomlLimits('TOKEN_LENGTH_MAX'))} characters`,
  }),
  kvctl: () => ({
    'entries that `SCAN` lists in a script': count(script('SCAN_ENTRIES_MAX')),
    'value that is passed to a program in an environment variable': `${size(emitEach('ENV_VALUE_BYTES_MAX'))}; read larger ones from stdin`,
    'replicas with which a local cluster starts': count(topology('REPLICAS_MAX')),
    'simulated round trip between its sites': duration(topology('ROUND_TRIP_MS_MAX')),
  }),
};

export function limitsReference(): Reference {
  const entries = new Map<string, string>();
  for (const [name, section] of Object.entries(SECTIONS)) {
    const rows = Object.entries(section()).map(([item, limit]) => row(item, limit));
    entries.set(name, rows.join('\n'));
  }
  return { entries, join: (rows) => table(['item', 'limit'], rows) };
}

function constantsIn(file: string): (name: string) => number {
  return (name) => constantOf(file, name);
}

function count(value: number): string {
  return value.toLocaleString('en');
}

/** Uses the largest unit that needs no fraction other than a half. */
function size(bytes: number): string {
  for (const [unit, unitBytes] of Object.entries({ GiB: 2 ** 30, MiB: 2 ** 20, KiB: 2 ** 10 }))
    if (bytes >= unitBytes && bytes % (unitBytes / 2) === 0) return `${bytes / unitBytes} ${unit}`;
  return `${count(bytes)} bytes`;
}

function duration(ms: number): string {
  for (const [unit, unitMs] of Object.entries({
    day: 86_400_000,
    hour: 3_600_000,
    minute: 60_000,
    second: 1_000,
  }))
    if (ms % unitMs === 0) return `${count(ms / unitMs)} ${unit}${ms === unitMs ? '' : 's'}`;
  return `${count(ms)} ms`;
}
