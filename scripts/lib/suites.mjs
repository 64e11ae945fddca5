// Which command runs each test file, and what may run beside it (docs/internals/TESTING.md, "Test suites").
import fs from 'node:fs';
import path from 'node:path';
import { root } from './run.mjs';
import { packageFolders } from './workspace.mjs';

/** The longer tests of the workflow engine. */
const WORKFLOW_ENGINE = [
  'test/jobs/workflows/catch-up-property.test.ts',
  'test/jobs/workflows/client-workflows.test.ts',
  'test/jobs/workflows/hidden-waits.test.ts',
  'test/jobs/workflows/host-process.test.ts',
  'test/jobs/workflows/replay-property.test.ts',
  'test/jobs/workflows/simultaneous-events.test.ts',
  'test/jobs/workflows/strict-cancellation.test.ts',
  'test/jobs/workflows/structured-property.test.ts',
  'test/jobs/workflows/workflow-cancellation.test.ts',
  'test/jobs/workflows/workflow-compensations.test.ts',
  'test/jobs/workflows/workflow-engine.test.ts',
  'test/jobs/workflows/workflow-races.test.ts',
  'test/jobs/workflows/workflow-receivers.test.ts',
  'test/jobs/workflows/workflow-scopes.test.ts',
];

/**
 * The files and folders of each tier. The longest matching path decides. `npm test` runs `quick`, .ci/run adds `ci`, and
 * `npm run test:all` adds `nightly`.
 */
const TIERS = {
  quick: [
    'packages',
    'packages/store/data-directory/test/memory-disk.test.ts',
    'packages/store/recovery/test/recover/describe-commands.test.ts',
    'test/backup/log-readers.test.ts',
    'test/benchmarks/round-trips.test.ts',
    'test/client/clients-through-faults.test.ts',
    'test/docs/docs.test.ts',
    'test/docs/reference.test.ts',
    'test/docs/safe-commands.test.ts',
    'test/durability/promises.test.ts',
    'test/erasure/erased-values.test.ts',
    'test/jobs/queue-observability.test.ts',
    'test/jobs/results.test.ts',
    'test/jobs/tracing.test.ts',
    'test/jobs/typed-queues.test.ts',
    'test/jobs/workflows/error-classes.test.ts',
    'test/jobs/workflows/structured-workflows.test.ts',
    'test/keys/large-requests.test.ts',
    'test/monitoring/alerts.test.ts',
    'test/replication/deferred-apply.test.ts',
    'test/replication/followers.test.ts',
    'test/replication/roles.test.ts',
    'test/tooling',
  ],
  ci: [
    'packages/store/data-directory/test/failing-disk.test.ts',
    'packages/store/embed/test/replica.test.ts',
    'packages/store/etcd/test/like-etcd.test.ts',
    'packages/store/etcd/test/maintenance.test.ts',
    'packages/store/etcd/test/range-stream.test.ts',
    'packages/store/etcd/test/revisions.test.ts',
    'packages/tools/kvctl/test/archive.test.ts',
    'packages/tools/kvctl/test/options.test.ts',
    'packages/store/daemon/test/gc-scheduler.test.ts',
    'packages/store/daemon/test/http-browse.test.ts',
    'packages/store/daemon/test/http-data.test.ts',
    'packages/store/daemon/test/watch-fan-out.test.ts',
    'packages/tools/playground/test/game.test.ts',
    'packages/store/recovery/test/archive/archive-purger.test.ts',
    'packages/store/recovery/test/archive/redaction.test.ts',
    'packages/verify/sim/test/jobs.test.ts',
    'packages/verify/sim/test/workflows.test.ts',
    'packages/store/state/test/erasure/erasure-model.test.ts',
    'packages/store/state/test/history/history.test.ts',
    'packages/store/state/test/journal/journals.test.ts',
    'packages/store/state/test/kv/large-deletions.test.ts',
    'packages/store/state/test/persistence/kv-state.test.ts',
    'packages/store/state/test/queue/workflow-records.test.ts',
    'packages/store/state/test/session/result-store.test.ts',
    'packages/log/storage/test/leveldb/level-purge.test.ts',
    'packages/sdk/test-cluster/test/cluster.test.ts',
    'test/backup/backup.test.ts',
    'test/benchmarks/costs.test.ts',
    'test/client/client-calls.test.ts',
    'test/client/client-options.test.ts',
    'test/console/console.test.ts',
    'test/coordination/journals.test.ts',
    'test/coordination/mirror.test.ts',
    'test/coordination/ownership.test.ts',
    'test/daemon/daemon.test.ts',
    'test/docs/api.test.ts',
    'test/docs/readme.test.ts',
    'test/drills/drills.test.ts',
    'test/durability/crashes.test.ts',
    'test/durability/full-disk.test.ts',
    'test/durability/power-cut.test.ts',
    'test/erasure/erasure-api.test.ts',
    'test/erasure/erasure.test.ts',
    'test/erasure/restore-erasures.test.ts',
    'test/etcd/etcdctl.test.ts',
    'test/etcd/h2spec.test.ts',
    'test/guarantees/combinations.test.ts',
    'test/http/openapi.test.ts',
    'test/http/write-routes.test.ts',
    'test/jobs/conformance.test.ts',
    'test/jobs/job-handlers.test.ts',
    'test/jobs/life-cycle.test.ts',
    'test/jobs/queue-drill.test.ts',
    'test/jobs/repair-conformance.test.ts',
    'test/jobs/schedules.test.ts',
    'test/jobs/workflows/canceled-children.test.ts',
    'test/jobs/workflows/enrollment.test.ts',
    'test/jobs/workflows/half-done-workflows.test.ts',
    'test/jobs/workflows/http-workflows.test.ts',
    'test/jobs/workflows/interleaving-property.test.ts',
    'test/jobs/workflows/late-signals.test.ts',
    'test/jobs/workflows/queue-drill-workflows.test.ts',
    'test/jobs/workflows/workflow-backlog.test.ts',
    'test/keys/data-model.test.ts',
    'test/keys/expiring-keys.test.ts',
    'test/keys/expiry-order.test.ts',
    'test/keys/history-bounds.test.ts',
    'test/kvctl/kvctl-cluster.test.ts',
    'test/kvctl/load.test.ts',
    'test/log',
    'test/membership/operations.test.ts',
    'test/monitoring/metric-names.test.ts',
    'test/package/install.test.ts',
    'test/package/kubernetes-rollout.test.ts',
    'test/package/package.test.ts',
    'test/replication/long-snapshot.test.ts',
    'test/replication/slow-links.test.ts',
    'test/security/browser.test.ts',
    'test/security/secure.test.ts',
    'test/security/token-file.test.ts',
    'test/sim/application-seeds.test.ts',
    'test/sim/regressions.test.ts',
    'test/sim/seeds.test.ts',
    'test/sim/simulate.test.ts',
    'test/sites/leader-preference.test.ts',
    'test/upgrade/rollback.test.ts',
    ...WORKFLOW_ENGINE,
  ],
  nightly: [
    'packages/verify/checker/test/transactions.test.ts',
    'packages/store/data-directory/test',
    'packages/store/embed/test/shared-replica.test.ts',
    'packages/store/etcd/test/clients.test.ts',
    'packages/store/recovery/test/recover',
    'packages/log/storage/test/leveldb',
    'test',
    'test/log/large-backup.test.ts',
    'test/log/large-snapshot.test.ts',
  ],
};

/** Tests that inject faults and assert on how long recovery takes. They run one at a time. */
const TIMED = ['test/drills', 'test/replication/failover.test.ts', 'test/replication/leader-health.test.ts'];
/** Tests without deadlines or disk writes. They run at low priority beside the others, so that no core is idle. */
const BACKGROUND = [
  'test/sim',
  'packages/verify/checker/test/transactions.test.ts',
  'test/jobs/workflows/replay-seeds.test.ts',
  'test/jobs/workflows/structured-seeds.test.ts',
];
/** Long files that also run on the other version of Node.js, because signals, terminals, promises, HTTP and garbage collection differ. */
const DEPENDS_ON_NODE = [
  'packages/store/etcd/test/like-etcd.test.ts',
  'packages/store/daemon/test/gc-scheduler.test.ts',
  'packages/store/daemon/test/http-data.test.ts',
  'test/daemon/daemon.test.ts',
  'test/http/write-routes.test.ts',
  'test/kvctl/kvctl-data.test.ts',
  ...WORKFLOW_ENGINE,
];

/** Every path above. A test checks that each of them exists. */
export const LISTED_PATHS = [...Object.values(TIERS), TIMED, BACKGROUND, DEPENDS_ON_NODE].flat();

/** All test files, from the root, with slashes. */
export function testFiles() {
  const folders = ['test', ...packageFolders().map((folder) => `${folder}/test`)];
  return folders
    .filter((folder) => fs.existsSync(path.join(root, folder)))
    .flatMap((folder) =>
      fs
        .readdirSync(path.join(root, folder), { recursive: true })
        .map((name) => `${folder}/${name.replaceAll(path.sep, '/')}`),
    )
    .filter((file) => file.endsWith('.test.ts'))
    .sort();
}

export function tierOf(file) {
  const matches = Object.entries(TIERS).flatMap(([tier, names]) =>
    names.filter((name) => isIn(file, name)).map((name) => ({ tier, name })),
  );
  return matches.sort((a, b) => b.name.length - a.name.length)[0].tier;
}

export const isLong = (file) => tierOf(file) !== 'quick';
export const isTimed = (file) => TIMED.some((name) => isIn(file, name));
export const isBackground = (file) => BACKGROUND.some((name) => isIn(file, name));
export const runsOnOtherNode = (file) => !isLong(file) || DEPENDS_ON_NODE.includes(file);

/** The time after which a file counts as hanging. It is several times what the slowest file of its kind needs. */
export function timeoutSecondsOf(file, isFullSize) {
  // On a busy machine, a background file gets its CPU time only when the other files are done.
  if (isBackground(file)) return isFullSize ? 10_800 : 3_000;
  return (isLong(file) ? 900 : 300) * (isFullSize ? 2 : 1);
}

/** Is it the file `name`, or in the folder `name`? */
export function isIn(file, name) {
  return file === name || name === '' || file.startsWith(`${name}/`);
}
