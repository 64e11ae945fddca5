/**
 * `kvctl upgrade`: shows how far a rolling upgrade has progressed, and finalizes an upgrade that is held with
 * `kvd --hold-upgrade` (UPGRADING.md).
 */
import { KvdError } from '@kvd/client';
import { type MemberChange } from '@kvd/store-protocol';
import type { Context } from '../context.js';
import { EXIT, type ExitCode, unavailable } from '../errors.js';
import { MembersClient } from '../members/members-client.js';
import { clustersIn, fetchReplicaReports, isLogCluster, multipleClustersError } from '../replicas.js';
import { StopHandler } from '../stop.js';
import { type UpgradeStatus, upgradeStatusOf } from '../upgrade/upgrade-status.js';
import { upgradeText } from '../upgrade/upgrade-text.js';
import { waitUntilDone } from './members.js';

const FINALIZATION: MemberChange = { type: 'finalize-upgrade' };

export interface FinalizeOptions {
  readonly dryRun: boolean;
  /** How long to wait until the new cluster version is in force, in ms. 0 waits only until the change is in the log. */
  readonly wait: number;
}

export async function upgradeStatus(context: Context): Promise<ExitCode> {
  const status = await fetchUpgradeStatus(context);
  await context.out.result(status, upgradeText(status));
  return EXIT.done;
}

/** Exits with 1 if the new cluster version is not in force in time; it then takes effect in the background. */
export async function upgradeFinalize(
  context: Context,
  { dryRun, wait: waitMs }: FinalizeOptions,
): Promise<ExitCode> {
  const status = await fetchUpgradeStatus(context);
  const client = new MembersClient(context.endpoints, context.timeoutMs, context.tls);
  // Report a missing permission or a missing leader first, because nothing else matters then.
  await client.list();
  refuseOlderReleases(status);
  const initialReport = await client.request({ change: FINALIZATION, plan: dryRun, force: false });
  const refusedStep = initialReport.steps.find(({ refused }) => refused !== '');
  if (refusedStep !== undefined) throw refusal(refusedStep.refused);

  const level = status.targetLevel;
  // The leader's message is 'chosen' only if this request has changed the configuration.
  const changed = dryRun ? initialReport.steps.length > 0 : initialReport.message === 'chosen';
  if (!dryRun && waitMs > 0) {
    const stop = new StopHandler(context.stop);
    try {
      const report = await waitUntilDone(context, client, {
        change: FINALIZATION,
        initialReport,
        waitMs,
        stop,
      });
      if (report === null) return stop.receivedSignal === null ? EXIT.negative : stop.exitCode;
    } finally {
      stop.dispose();
    }
  }
  const raised = dryRun
    ? `would raise the cluster version from ${status.level} to ${level}, which rules out a rollback; nothing was changed`
    : `the upgrade is finalized: the cluster version is ${level}`;
  await context.out.result(
    { level, changed, dryRun },
    changed ? raised : `the cluster version is already ${level}`,
  );
  return EXIT.done;
}

/**
 * A leader that runs the previous release would find nothing to finalize, so older releases are detected here. The
 * leader decides about members that cannot be reached.
 */
function refuseOlderReleases({ members, targetLevel }: UpgradeStatus): void {
  const reasons = members
    .filter(({ ownLevel }) => ownLevel !== null && ownLevel < targetLevel)
    .map(({ id }) => `replica ${id} runs an older release`);
  if (reasons.length > 0) throw refusal(reasons.join(', '));
}

function refusal(reason: string): KvdError {
  return new KvdError('KVD_MEMBERS_REFUSED', `the upgrade cannot be finalized: ${reason}`);
}

async function fetchUpgradeStatus(context: Context): Promise<UpgradeStatus> {
  await context.failIfNoListener();
  const { endpoints, timeoutMs, stragglersMs, tls } = context;
  const reports = await fetchReplicaReports(endpoints, timeoutMs, stragglersMs, tls);
  const clusters = clustersIn(reports);
  if (clusters.length > 1) throw multipleClustersError(clusters);
  // A replica that requires a token gives other callers only a reduced status, without `revision` or any version.
  const status = upgradeStatusOf(
    reports.filter((report) => report.status['revision'] !== undefined || isLogCluster([report])),
  );
  if (status !== null) return status;
  if (reports.some((report) => report.status['needsToken'] === true))
    throw new KvdError(
      'KVD_UNAUTHENTICATED',
      'this cluster requires authentication: use --token-file or KVCTL_TOKEN',
    );
  const reasons = reports.map(
    ({ address, error }) => `${address}: ${error || 'it has not joined a cluster yet'}`,
  );
  throw unavailable(reasons.join('; '));
}
