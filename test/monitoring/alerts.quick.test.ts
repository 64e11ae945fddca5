/**
 * Evaluates each alert of docs/deploy/alerts.yaml with promtool: in cases where it must fire, and in cases where it
 * must not. Also checks docs/reference/ALERTS.md, and the Prometheus configuration in docs/guide/MONITORING.md.
 */
import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type Test, test } from 'tap';
import { root } from '../support/cluster.js';
import { codeBlocksOf } from '../docs/support/manual.js';

const RULES = path.join(root, 'docs/deploy/alerts.yaml');
const skip = spawnSync('promtool', ['--version']).status === 0 ? false : 'promtool is not installed';

/**
 * Time series keyed by `NAME REPLICA [LABELS]`, with a value for each minute in promtool's notation. The alert is
 * evaluated at minute 20.
 */
type Series = Readonly<Record<string, string>>;
type Cases = Readonly<Record<'fires' | 'quiet', Readonly<Record<string, Series>>>>;

const always = (value: number): string => `${value}x20`;
const [YES, NO] = [always(1), always(0)];

/** Replicas 1 and 2 are up, and replica 3 is down. */
function twoOfThree(members: number, peers: number): Series {
  return {
    'up 1': YES,
    'up 2': YES,
    'up 3': NO,
    'kvd_members 1 role="voter"': always(members - 1),
    'kvd_members 1 role="witness"': YES,
    'kvd_peers_connected 1': always(peers),
  };
}

/** An alert on one series. */
function simply(name: string, fires: string, quiet: string, others: Series = {}): Cases {
  return {
    fires: { [fires]: { ...others, [name]: fires } },
    quiet: { [quiet]: { ...others, [name]: quiet } },
  };
}

const FAILED = { 'kvd_storage_failures_total 1 part="log"': '0x15 3x4' };
const REFUSED = { 'up 1': YES, 'kvd_ready 1': YES, 'kvd_revision 1': '7x9 stale' };
const writes = (fast: string): Series => ({
  'kvd_log_write_seconds_bucket 1 le="0.01"': fast,
  'kvd_log_write_seconds_bucket 1 le="0.5"': '0+100x20',
  'kvd_log_write_seconds_bucket 1 le="+Inf"': '0+100x20',
});

const AGE = 'kvd_queue_oldest_waiting_seconds';
const STUCK = {
  'kvd_ready 1': YES,
  [`${AGE} 1 queue="mail"`]: '0+60x20',
  'kvd_queue_paused 1 queue="mail"': NO,
};
const FAILURES = 'kvd_queue_failed_total 1 queue="mail"';
const LAG = 'kvd_machine_lag_commands 1 member="2"';

const CASES: Readonly<Record<string, Cases>> = {
  KvdReplicaDown: {
    fires: {
      'a member is gone': twoOfThree(3, 1),
      'a member does not answer Prometheus': twoOfThree(3, 2),
      'a member is gone, and its successor waits': { ...twoOfThree(3, 1), 'up 4': YES },
      'the members are not told': { 'up 1': YES, 'up 3': NO },
    },
    quiet: { 'it was removed': twoOfThree(2, 1), 'it is back at once': { 'up 3': '1x19 0' } },
  },
  KvdMetricsRefused: {
    fires: { 'the token was rotated': REFUSED },
    quiet: {
      'the token is valid': { ...REFUSED, 'kvd_revision 1': always(7) },
      'a log has no revision': { 'up 1': YES, 'kvd_ready 1': YES, 'kvd_machine_index 1': always(7) },
    },
  },
  KvdNoQuorum: {
    fires: {
      'none is ready': { 'up 1': YES, 'kvd_ready 1': NO },
      'none answers': { 'up 1': NO, 'up 2': NO },
    },
    quiet: { 'one is ready': { 'kvd_ready 1': NO, 'kvd_ready 2': YES }, 'the token was rotated': REFUSED },
  },
  KvdNotReady: simply('kvd_ready 1', NO, '1x19 0'),
  KvdStopped: simply('kvd_role 1 role="stopped"', YES, NO, { 'kvd_role 1 role="follower"': YES }),
  KvdApplyFailed: simply('kvd_apply_failed_slot 1', always(17), NO),
  KvdLeaderChanges: {
    fires: {
      'leaders are lost': {
        'kvd_elections_won_total 1': '0x9 3x10',
        'kvd_elections_won_total 2': '0x9 3x10',
      },
    },
    quiet: {
      'leaders hand over': { 'kvd_leader_changes_total 1': '0+1x20', 'kvd_elections_won_total 1': YES },
    },
  },
  KvdBehind: simply('kvd_applied_through_slot 2', always(5), always(19_990), {
    'kvd_chosen_through_slot 1': always(20_000),
  }),
  KvdSlowDisk: { fires: { slow: writes(NO) }, quiet: { fast: writes('0+100x20') } },
  KvdStorageFailed: {
    fires: {
      'the disk is full': { ...FAILED, 'kvd_disk_reserve_used 1': '0x15 1x4' },
      'the disk is broken': { ...FAILED, 'kvd_disk_reserve_used 1': NO },
    },
    quiet: { 'room was made': { ...FAILED, 'kvd_disk_reserve_used 1': '0x15 1x3 0' } },
  },
  KvdDiskDamaged: {
    fires: { 'a file was repaired': { 'kvd_damage_repaired 1 part="state"': YES } },
    quiet: {
      'the repairs were cleared': { 'kvd_damage_repaired 1 part="state"': '1x19 0' },
      'a machine has diverged': { 'kvd_damage_repaired 1 part="divergence"': YES },
    },
  },
  KvdMachineDiverged: simply('kvd_machine_divergences 1', YES, '1x19 0'),
  KvdDamageUnrepaired: simply('kvd_damage_unrepaired 1', YES, '0x17 1x2'),
  KvdDiskFillsUp: simply('kvd_disk_free_bytes 1', always(9), always(11), {
    'kvd_disk_total_bytes 1': always(100),
  }),
  KvdDiskFull: simply('kvd_disk_reserve_used 1', YES, '1x19 0'),
  KvdFewOpenFiles: simply('process_open_fds 1', always(950), always(800), {
    'process_max_fds 1': always(1_000),
  }),
  KvdTokenCrowds: simply('kvd_token_held_back 1 token="shop"', YES, '0x15 1x4'),
  KvdClockWrong: simply('kvd_clock_offset_seconds 1', always(-6), always(2)),
  KvdLogTimeAhead: simply('kvd_machine_time_ahead_seconds 1', always(60), always(1)),
  KvdQueueStuck: {
    fires: {
      'no job starts': STUCK,
      'another queue is paused': { ...STUCK, 'kvd_queue_paused 1 queue="other"': YES },
      'a replica that is cut off has not seen the job': {
        ...STUCK,
        'kvd_ready 2': NO,
        [`${AGE} 2 queue="mail"`]: NO,
      },
    },
    quiet: {
      'jobs wait briefly': { ...STUCK, [`${AGE} 1 queue="mail"`]: always(300) },
      'the queue is paused': { ...STUCK, 'kvd_queue_paused 1 queue="mail"': YES },
      'the queue was just resumed': { ...STUCK, 'kvd_queue_paused 1 queue="mail"': '1x18 0 0' },
      'one replica lags': { ...STUCK, 'kvd_ready 2': YES, [`${AGE} 2 queue="mail"`]: NO },
    },
  },
  KvdJobsFailing: {
    fires: {
      'a job fails': { [FAILURES]: '0x15 1x4' },
      'the first job of a queue fails': { [FAILURES]: '_x15 1x5' },
    },
    quiet: {
      'jobs failed long ago': { [FAILURES]: always(3) },
      'the replica restarts': { [FAILURES]: '3x15 0x4' },
      'attempts are retried': { [FAILURES]: NO, 'kvd_queue_failed_attempts_total 1 queue="mail"': '0+1x20' },
    },
  },
  KvdJobsPostponed: {
    fires: { 'a job is postponed every minute': { 'kvd_queue_postponed_total 1 queue="mail"': '0+1x20' } },
    quiet: { 'a deployment has ended': { 'kvd_queue_postponed_total 1 queue="mail"': '0+1x5 5x15' } },
  },
  KvdQueueMetricsRefused: simply('kvd_queues_omitted 1 reason="permission"', always(2), NO, {
    'kvd_queues_omitted 1 reason="limit"': always(7),
  }),
  KvdPurgeOutstanding: simply('kvd_purge_outstanding_seconds 1', '3000+60x20', always(60), {
    'kvd_ready 1': YES,
    // This replica is cut off, and has not seen the erasure.
    'kvd_ready 2': NO,
    'kvd_purge_outstanding_seconds 2': NO,
  }),
  KvdMachineStalled: simply('kvd_machine_index 1', '0+1x10 10x10', '0+1x20', {
    'kvd_machine_pending_commands 1': always(3),
  }),
  KvdMachineBehind: {
    fires: { 'it has stopped': { [LAG]: always(20_000), 'kvd_machine_index 1': '0+600x20' } },
    quiet: {
      'it follows': { [LAG]: always(50), 'kvd_machine_index 1': '0+600x20' },
      'the load is high': { [LAG]: always(20_000), 'kvd_machine_index 1': '0+6000000x20' },
    },
  },
  KvdMachineSnapshotFailed: simply('kvd_machine_snapshot_failed 1', YES, '1x19 0'),
  KvdArchiveBehind: {
    fires: {
      'it lags': { 'kvd_archive_behind_seconds archive': always(400) },
      'it is gone': { 'up archive': NO },
    },
    quiet: { 'it follows': { 'kvd_archive_behind_seconds archive': always(2), 'up archive': YES } },
  },
  KvdArchiveGap: {
    fires: {
      'while it runs': { 'kvd_archive_gaps_total archive': '0x9 1x10' },
      'after a long stop': { 'kvd_archive_gaps_total archive': '_x10 1x10' },
    },
    quiet: { 'after a stop without one': { 'kvd_archive_gaps_total archive': '0 stale _x8 0x10' } },
  },
  KvdArchiveDamaged: {
    fires: {
      'while it runs': { 'kvd_archive_damages_total archive': '0x9 1x10' },
      'when it starts': { 'kvd_archive_damages_total archive': '_x10 1x10' },
    },
    quiet: { 'after a stop without any': { 'kvd_archive_damages_total archive': '0 stale _x8 0x10' } },
  },
  KvdArchivePurgeOutstanding: simply('kvd_archive_purge_overdue_seconds archive', '3600+60x20', NO, {
    'kvd_archive_purge_outstanding archive': YES,
  }),
  KvdCertificateEnds: simply(
    'kvd_tls_expiry_timestamp_seconds 1 of="ca"',
    always(20 * 86_400),
    always(22 * 86_400),
  ),
};

/** The labels that tell a cluster's replicas, and its archiver, from those of others. */
interface Cluster {
  readonly replicas: string;
  readonly archiver: string;
}

const STORE: Cluster = { replicas: 'job="kvd",cluster=""', archiver: 'job="kvd-archive",cluster=""' };
const NEIGHBORS: readonly Cluster[] = [
  { replicas: 'job="kvd-ledger",cluster=""', archiver: 'job="kvd-archive-ledger",cluster=""' },
  { replicas: 'job="kvd",cluster="b"', archiver: 'job="kvd-archive",cluster="b"' },
];

/** What a cluster reports, and whether the alert must fire for it. */
type Situation = readonly [cluster: Cluster, series: Series, fires: boolean];

function ruleTest(alert: string, name: string, situations: readonly Situation[], minute = 20): object {
  const input_series = situations.flatMap(([{ replicas, archiver }, series]) =>
    Object.entries(series).map(([words, values]) => {
      const [metric, replica, more = ''] = words.split(' ');
      const target = `${replica === 'archive' ? archiver : replicas},instance="db${replica}:15000"`;
      const own = metric === 'up' || replica === 'archive' ? '' : `replica="${replica}",`;
      return { series: `${metric}{${target.replace(',cluster=""', '')},${own}${more}}`, values };
    }),
  );
  const promql_expr_test = situations.map(([{ replicas, archiver }, , fires]) => {
    const firing = (labels: string): string => `ALERTS{alertname="${alert}",alertstate="firing",${labels}}`;
    const expr = `group(${firing(replicas)} or ${firing(archiver)}) or vector(0)`;
    return { expr, eval_time: `${minute}m`, exp_samples: [{ labels: '{}', value: Number(fires) }] };
  });
  return { name: `${alert}: ${name}`, interval: '1m', input_series, promql_expr_test };
}

function assertRulesPass(t: Test, tests: readonly object[]): void {
  // JSON is valid YAML.
  const file = path.join(t.testdir(), 'rules.json');
  writeFileSync(file, JSON.stringify({ rule_files: [RULES], evaluation_interval: '1m', tests }));
  const { status, stdout, stderr } = spawnSync('promtool', ['test', 'rules', file], { encoding: 'utf8' });
  t.equal(status, 0, `promtool says: ${stdout}${stderr}`);
}

test('every alert has a case in which it fires, and one in which it does not', async (t) => {
  const names = [...readFileSync(RULES, 'utf8').matchAll(/- alert: (\w+)/g)].map(([, name]) => name);
  t.same(Object.keys(CASES), names);
  for (const [name, { fires, quiet }] of Object.entries(CASES))
    t.ok(Object.keys(fires).length > 0 && Object.keys(quiet).length > 0, name);
});

test('alerts fire when they should, and only then', { skip }, async (t) => {
  const tests = Object.entries(CASES).flatMap(([alert, { fires, quiet }]) => [
    ...Object.entries(fires).map(([name, series]) => ruleTest(alert, name, [[STORE, series, true]])),
    ...Object.entries(quiet).map(([name, series]) => ruleTest(alert, name, [[STORE, series, false]])),
  ]);
  const oldGap = { 'kvd_archive_gaps_total archive': '1x70' };
  assertRulesPass(t, [...tests, ruleTest('KvdArchiveGap', 'an hour later', [[STORE, oldGap, false]], 70)]);
});

test('an alert is about one cluster, whatever the others report', { skip }, async (t) => {
  const tests = Object.entries(CASES).flatMap(([alert, { fires, quiet }]) => {
    const [firing = {}] = Object.values(fires);
    const neighbors = NEIGHBORS.map((each): Situation => [each, firing, true]);
    return Object.entries(quiet).map(([name, series]) =>
      ruleTest(alert, name, [[STORE, series, false], ...neighbors]),
    );
  });
  assertRulesPass(t, tests);
});

test('a job with any name is known by its metrics', { skip }, async (t) => {
  const other: Cluster = { replicas: 'job="ledger",cluster=""', archiver: 'job="backups",cluster=""' };
  const gone = { 'up 1': '1x9 0x10', 'kvd_ready 1': '1x9 stale' };
  const archiverGone = { 'up archive': '1x9 0x10', 'kvd_archive_behind_seconds archive': '1x9 stale' };
  assertRulesPass(t, [
    ruleTest('KvdNoQuorum', 'its replicas are gone', [[other, gone, true]]),
    ruleTest('KvdReplicaDown', 'a replica is gone', [[other, gone, true]]),
    ruleTest('KvdReplicaDown', 'another program is gone', [[other, { 'up 1': NO }, false]]),
    ruleTest('KvdArchiveBehind', 'its archiver is gone', [[other, archiverGone, true]]),
  ]);
});

test('every query of the dashboard is valid, and selects one cluster', { skip }, async (t) => {
  const { panels } = JSON.parse(readFileSync(path.join(root, 'docs/deploy/grafana.json'), 'utf8')) as {
    readonly panels: readonly { readonly targets: readonly { readonly expr: string }[] }[];
  };
  const queries = panels.flatMap(({ targets }) => targets.map(({ expr }) => expr));
  for (const query of queries)
    t.notMatch(query, /\b(kvd|process)_\w+\b(?!\{job="\$job", cluster=~"\$cluster")/);
  const rules = queries.map((query) => ({
    record: 'panel',
    expr: query.replaceAll('$__rate_interval', '1m'),
  }));
  const directory = t.testdir({ rules: JSON.stringify({ groups: [{ name: 'dashboard', rules }] }) });
  const check = spawnSync('promtool', ['check', 'rules', '--lint=none', path.join(directory, 'rules')], {
    encoding: 'utf8',
  });
  t.equal(check.status, 0, check.stderr);
});

test('the manual explains every alert, under its severity', async (t) => {
  const rules = [...readFileSync(RULES, 'utf8').matchAll(/- alert: (\w+)[^]*?severity: (\w+)/g)];
  const sections = readFileSync(path.join(root, 'docs/reference/ALERTS.md'), 'utf8').split(/^#+ /m);
  for (const [severity, heading] of Object.entries({ critical: 'Critical alerts', warning: 'Warnings' })) {
    const section = sections.find((text) => text.startsWith(heading)) ?? '';
    const explained = [...section.matchAll(/^\| `(Kvd\w+)` \|/gm)].map(([, name = '']) => name);
    const defined = rules.filter((rule) => rule[2] === severity).map(([, name = '']) => name);
    t.same(explained.sort(), defined.sort(), severity);
  }
});

test('Prometheus accepts the configuration in the manual', { skip }, async (t) => {
  const configuration = codeBlocksOf('docs/guide/MONITORING.md').find(({ language }) => language === 'yaml');
  const directory = t.testdir({
    'prometheus.yml': configuration?.code ?? '',
    'alerts.yaml': readFileSync(RULES, 'utf8'),
    'ca.pem': '',
    'metrics.token': '',
  });
  const { status, stdout, stderr } = spawnSync('promtool', ['check', 'config', 'prometheus.yml'], {
    cwd: directory,
    encoding: 'utf8',
  });
  t.equal(status, 0, `promtool says: ${stdout}${stderr}`);
  t.match(stdout, `${Object.keys(CASES).length + 1} rules found`);
});
