/**
 * Disaster recovery after quorum loss: builds a plan from the data directories of the surviving replicas and, on
 * request, a new cluster. The originals are read once, under their locks, and are never opened as databases or written
 * (private-copy.ts).
 *
 * `openRecovery()` does the work for `kvctl recover`:
 * 1. Copy each directory (a survivor), and verify its log and its state (the database of keys).
 * 2. Determine from all logs which slots were, or may have been, chosen.
 * 3. Replay those slots on the best intact state. If that is impossible, salvage the records of a damaged state.
 * 4. Describe the result, and what may be lost, in the plan. `bootstrap()` then creates the new data directories.
 */
import { clusterVersionOf } from '@kvd/paxos';
import { type Erasure, versionOf } from '@kvd/store-protocol';
import { mkdtempSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { asPromise, closeStore } from '@kvd/storage';
import {
  type BootstrappedCluster,
  type BootstrapMember,
  bootstrapCluster,
} from '../bootstrap/bootstrap-cluster.js';
import { SLOT_STEP } from '../bootstrap/convert-snapshot.js';
import { chooseRevisionStep } from '../bootstrap/counters.js';
import { type ReappliedErasures, reapplyErasures, restorePointOf } from '../erasure/reapply-erasures.js';
import { salvageBestState, withoutDamagedHistory } from './damaged-states.js';
import { deleteKeys } from './delete-keys.js';
import { inspect, type Survivor, withSalvage } from './inspect.js';
import { type DiskWaitOptions, newClusterId } from '@kvd/data-directory';
import { copyInChild } from './inspect-child.js';
import { dryRunLeaderCommands } from './leader-dry-run.js';
import { analyzeLogs, evidenceOf, type LogAnalysis } from '@kvd/log-core';
import { describePlan, type RecoveryPlan } from './plan.js';
import { RecoverError } from './recover-error.js';
import { baseOf, type RecoveryReplayResult, lastReachableSlot, replay } from './replay.js';
import { CommandSkipper, type SkipRequest } from './skipped-commands.js';

export interface RecoveryOptions extends DiskWaitOptions {
  /**
   * Directory for the private copies, which are as large as the originals. Default: the system's temporary directory.
   */
  readonly scratch?: string;
  /** Logged commands to leave out of the replay, because a bug makes applying them fail. Default: none. */
  readonly skip?: readonly SkipRequest[];
}

export interface NewCluster {
  /** An empty or new directory, in which the members' data directories are created. */
  readonly directory: string;
  readonly members: readonly BootstrapMember[];
  /** Added to the recovered revision, so that no revision is used twice. Default: see chooseRevisionStep(). */
  readonly revisionStep?: number | undefined;
  /** Keys to delete from the recovered state before the new cluster is created. Default: none. */
  readonly deleteKeys?: readonly Uint8Array[];
  /** Erasures to apply again if the recovered state does not contain them. Default: none. */
  readonly erasures?: readonly Erasure[] | undefined;
}

interface RecoveredCluster extends BootstrappedCluster {
  /** Present if a list of erasures was given. */
  readonly reapplied?: ReappliedErasures;
}

export interface Recovery {
  readonly plan: RecoveryPlan;
  /**
   * Creates the new cluster.
   * @throws RecoverError unrecoverable, apply-failed, bad-key; BackupError, StoreError as for bootstrapCluster
   */
  bootstrap(cluster: NewCluster): Promise<RecoveredCluster>;
  /** Removes the private copies. */
  close(): Promise<void>;
}

/**
 * @throws RecoverError a directory cannot be used, the directories do not belong together, or `skip` does not match
 *   them
 */
export async function openRecovery(
  directories: readonly string[],
  { scratch = tmpdir(), skip = [], ...waitOptions }: RecoveryOptions = {},
): Promise<Recovery> {
  rejectDuplicatePaths(directories);
  const scratchPath = mkdtempSync(join(scratch, 'kvd-recover-'));
  let replayed: RecoveryReplayResult | null = null;
  const close = async (): Promise<void> => {
    if (replayed !== null) await closeStore(replayed.state);
    rmSync(scratchPath, { recursive: true, force: true });
  };
  try {
    const { survivors, analysis } = await analyzeAll(
      await inspectAll(directories, scratchPath, waitOptions),
      waitOptions,
    );
    const skipper = new CommandSkipper(skip);
    replayed =
      (await replayIfPossible(survivors, analysis, scratchPath, skipper)) ??
      (await salvageBestState(survivors));
    skipper.checkAllReached(replayed?.baseSlot ?? 0, replayed?.state.appliedThrough ?? 0);
    const plan = describePlan(survivors, analysis, replayed, skipper.skipped);
    return { plan, bootstrap: (cluster) => bootstrap(plan, replayed, cluster), close };
  } catch (error) {
    await close();
    throw error;
  }
}

async function inspectAll(
  directories: readonly string[],
  scratchPath: string,
  waitOptions: DiskWaitOptions,
): Promise<Survivor[]> {
  const inspected: Survivor[] = [];
  for (const [index, directory] of directories.entries()) {
    const copy = join(scratchPath, String(index + 1));
    await copyInChild(directory, copy, waitOptions);
    inspected.push(await inspect(directory, copy, waitOptions));
  }
  // From a damaged log, only the entries above this slot are needed.
  const knownThrough = Math.max(0, ...inspected.map((survivor) => evidenceOf(survivor).knownThrough));
  const survivors: Survivor[] = [];
  for (const survivor of inspected)
    survivors.push(await withSalvage(survivor, knownThrough + 1, waitOptions));
  rejectMismatchedSurvivors(survivors);
  return survivors;
}

interface AnalyzedSurvivors {
  readonly survivors: readonly Survivor[];
  readonly analysis: LogAnalysis;
}

/**
 * Analyzes the logs. If no intact state can be replayed up to the last slot known to be chosen, repairs the states in
 * which only the history is damaged, and analyzes again.
 */
async function analyzeAll(
  inspected: readonly Survivor[],
  waitOptions: DiskWaitOptions,
): Promise<AnalyzedSurvivors> {
  const analysis = analyzeLogs(inspected.map(evidenceOf));
  // baseOf() selects the survivor whose state a replay would start from.
  const reachableSlot = lastReachableSlot(
    baseOf(inspected, analysis)?.state?.appliedThrough ?? 0,
    inspected,
    analysis,
  );
  if (reachableSlot > 0 && reachableSlot >= analysis.knownThrough) return { survivors: inspected, analysis };
  const survivors = await withoutDamagedHistory(inspected, waitOptions);
  return { survivors, analysis: analyzeLogs(survivors.map(evidenceOf)) };
}

function rejectDuplicatePaths(directories: readonly string[]): void {
  const seen = new Set<string>();
  for (const directory of directories) {
    const path = realPath(directory);
    if (seen.has(path)) throw new RecoverError('twice', `${directory} is given twice`);
    seen.add(path);
  }
}

function realPath(directory: string): string {
  try {
    return realpathSync(directory);
  } catch {
    return resolve(directory);
  }
}

/**
 * Rejects directories of different clusters, and two directories of the same incarnation (copies of one data
 * directory): one of the two is older and lacks later promises.
 */
function rejectMismatchedSurvivors(survivors: readonly Survivor[]): void {
  const withClusterId = survivors.filter(({ clusterId }) => clusterId !== '');
  const foreign = withClusterId.find(({ clusterId }) => clusterId !== withClusterId[0]?.clusterId);
  if (foreign !== undefined) {
    const [first] = withClusterId;
    throw new RecoverError(
      'other-cluster',
      `${first?.directory} belongs to cluster ${first?.clusterId}, ${foreign.directory} to ${foreign.clusterId}`,
    );
  }
  const directoryByIdentity = new Map<string, string>();
  for (const { identity, directory } of survivors) {
    if (identity === null) continue;
    const identityText = `replica ${identity.replicaId}, incarnation ${identity.incarnation}`;
    const earlierDirectory = directoryByIdentity.get(identityText);
    if (earlierDirectory !== undefined)
      throw new RecoverError(
        'twice',
        `${earlierDirectory} and ${directory} both belong to ${identityText}: specify only the newer one`,
      );
    directoryByIdentity.set(identityText, directory);
  }
}

async function replayIfPossible(
  survivors: readonly Survivor[],
  analysis: LogAnalysis,
  scratchPath: string,
  skipper: CommandSkipper,
): Promise<RecoveryReplayResult | null> {
  try {
    return await replay(survivors, analysis, scratchPath, skipper);
  } catch (error) {
    if (error instanceof RecoverError && error.kind === 'unrecoverable') return null;
    throw error;
  }
}

async function bootstrap(
  plan: RecoveryPlan,
  replayed: RecoveryReplayResult | null,
  { directory, members, revisionStep, deleteKeys: keys = [], erasures }: NewCluster,
): Promise<RecoveredCluster> {
  if (replayed === null)
    throw new RecoverError('unrecoverable', 'no state was recovered, so no new cluster can be created');
  // The replay leaves out every command that fails to apply, but the operator must have asked for that. `part` is the
  // command's index in its slot, or 'clock' for the slot's step of the cluster clock.
  const unapprovedSkip = plan.skipped.find(({ isRequested }) => !isRequested);
  if (unapprovedSkip !== undefined)
    throw new RecoverError(
      'apply-failed',
      `${unapprovedSkip.slot}:${unapprovedSkip.part} cannot be applied. kvctl recover plan shows why, and the --skip options that leave it out`,
    );
  const { state } = replayed;
  // The plan knows the time of the last slot that is known to be chosen, but not that of later ones.
  const point = restorePointOf(
    state,
    state.appliedThrough <= plan.knownThrough ? replayed.wallMs || null : null,
  );
  await deleteKeys(state, keys);
  const reapplied = erasures && (await reapplyErasures(state, point, erasures));
  if (plan.skipped.length > 0) await dryRunLeaderCommands(state);
  const step =
    revisionStep ??
    (await chooseRevisionStep({
      revision: state.revision,
      slot: state.appliedThrough,
      timeMs: replayed.wallMs || null,
    }));
  // 'present': only the current records, without the history.
  const snapshot = await asPromise<Parameters<typeof bootstrapCluster>[1]['snapshot']>((done) =>
    state.openFlushed('present', done),
  );
  const cluster = await bootstrapCluster(directory, {
    clusterId: newClusterId(),
    members,
    // Sessions and leases are identified by log positions. The lost members may have used positions above the known
    // slots, so the new log starts far above them.
    slot: Math.max(state.appliedThrough, plan.knownThrough) + SLOT_STEP,
    snapshot,
    revisionStep: step,
    alpha: plan.alpha,
    // 0 means a majority.
    acceptQuorum: 0,
    // A salvaged state may have lost its configuration, and still have an erasure table.
    clusterVersion: Math.max(
      clusterVersionOf(state.configurations.at(-1)?.configuration),
      state.erasures.lastId > 0 ? versionOf('erasure') : 0,
    ),
  });
  return { ...cluster, ...(reapplied && { reapplied }) };
}
