/**
 * Runs one drill, a fault injection test against a cluster of real kvd processes:
 *
 * 1. Start the cluster from a template: the data directories of an empty cluster that was bootstrapped earlier.
 * 2. Start the load: clients that read and write, and record every operation in a history.
 * 3. Let the drill inject its faults, for example kill a replica or cut a network link.
 * 4. Clear all faults, then check the history and that all replicas have the same state.
 *
 * If a drill throws while injecting its faults, it has failed, but what happened up to that point is still checked.
 * `context.check(name, ok, detail)` records a check for the report and does not throw.
 */
import { checkHistory, formatFinal, formatHeader, formatOperation, type History } from '@kvd/checker';
import { mkdirSync, rmSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { EFFECTS } from '@kvd/processes';
import { messageOf } from '@kvd/store-protocol';
import { DrillCluster } from './cluster/drill-cluster.js';
import type { Templates } from './cluster/templates.js';
import { type Drill, DrillUnsupportedError } from './drill.js';
import { staleScan } from './load/drill-client.js';
import { WRITE_ONCE_PREFIX, SHARED_PREFIX } from './load/workload.js';
import type { DrillResult, DrillSettings, FinishedDrill } from './report/result.js';
import { DrillContext, type DrillContextOptions } from './drill-context.js';

/** The longest tolerated unavailability of a cluster whose majority is always up and connected. */
const GAP_MS_MAX = 5_000;
/** Time allowed after all faults are cleared for every client to be served, and for all states to converge. */
const RECOVERY_MS_MAX = 30_000;
const CHECK_MS_MAX = 60_000;
const PROGRESS_MS = 200;
/** A replica logs this when the state hashes of the others show that its state has diverged. */
const DIVERGED_LOG_EVENT = '"event":"state-diverged"';

export interface RunOptions extends DrillContextOptions {
  /** The parent of the drill's scratch directory, which is removed when the drill passes. */
  readonly dir: string;
  readonly templates: Templates;
}

/** @throws `RunSetupError` if the template cluster cannot be bootstrapped */
export async function runDrill(
  drill: Drill,
  setting: DrillSettings,
  options: RunOptions,
): Promise<DrillResult> {
  const dir = path.join(options.dir, drill.name);
  mkdirSync(dir);
  options.progress.phase('starting');
  const template = await options.templates.get(setting.replicas);
  const context = new DrillContext(setting, new DrillCluster(dir, template.port, setting.replicas), options);
  const { cluster, network, load } = context;
  let finished: FinishedDrill;
  try {
    await network.open(cluster.ids, (id) => cluster.address(id), context.random);
    drill.prepare?.(context);
    finished = await checkDrill(drill, context, await injectFaultsUnderLoad(drill, context, template.dir));
  } catch (error) {
    if (!(error instanceof DrillUnsupportedError)) throw error;
    return { ...setting, verdict: 'skipped', reason: error.message };
  } finally {
    await load.close();
    await cluster.close();
    network.close();
    drill.cleanUp?.(context);
  }
  if (finished.verdict === 'passed') rmSync(dir, { recursive: true, force: true });
  else await writeFile(path.join(dir, 'history.jsonl'), linesOf(finished.history));
  return finished;
}

/** Times in ms since the start of the drill. */
interface LoadPeriod {
  readonly loadStartMs: number;
  /** When all clients were served again after the faults were cleared, or the wait for that timed out. */
  readonly recoveredMs: number;
}

/** Starts the cluster and the load, injects the faults, clears them, and stops the load. */
async function injectFaultsUnderLoad(
  drill: Drill,
  context: DrillContext,
  templateDir: string,
): Promise<LoadPeriod> {
  const { cluster, load } = context;
  const onAborted = (error: unknown): void =>
    context.check('the drill was done', false, `aborted: ${messageOf(error)}`);
  let loadStartMs = 0;
  let progressTimer: NodeJS.Timeout | undefined;
  try {
    cluster.copyTemplate(templateDir);
    context.restart(...context.ids);
    await context.waitUntilReady(...context.ids);
    context.startMs = performance.now();
    await load.start();
    loadStartMs = context.now;
    progressTimer = setInterval(() => context.options.progress.progress(load, context.now), PROGRESS_MS);
    await context.warmUp();
    await drill.injectFaults(context);
    checkLinkEffects(drill, context);
    context.check('the drill was done', true, `${context.injections.length} injections`);
  } catch (error) {
    onAborted(error);
  }
  try {
    const recoveredMs = await clearFaultsAndWait(context);
    await drill.verify?.(context).catch(onAborted);
    await load.stop();
    return { loadStartMs, recoveredMs };
  } finally {
    clearInterval(progressTimer);
  }
}

/**
 * Replicas are connected through proxies, which inject the network faults. Checks that each kind of network fault that
 * the drill expects really happened at least once.
 */
function checkLinkEffects({ expectedLinkEffects }: Drill, context: DrillContext): void {
  if (expectedLinkEffects === undefined) return;
  const { network } = context;
  const detail = expectedLinkEffects
    .map((effect) => `${network.count(effect)} ${EFFECTS[effect]}`)
    .join(', ');
  const didAllHappen = expectedLinkEffects.every((effect) => network.count(effect) > 0);
  context.check('the links did as they were told', didAllHappen, detail);
}

/** Clears all faults and waits until all clients are served. Returns the time at which that happened. */
async function clearFaultsAndWait(context: DrillContext): Promise<number> {
  const { cluster, network, load } = context;
  network.heal();
  for (const id of context.ids) cluster.resume(id);
  // Restart every replica that is not running.
  context.restart(...context.others(...cluster.running));
  const healedMs = context.now;
  const wereAllServed = await cluster.waitFor(RECOVERY_MS_MAX, () => load.allSucceededSince(healedMs));
  const tookMs = context.msSince(healedMs);
  context.check(
    'every client was served again',
    wereAllServed,
    wereAllServed ? `${tookMs} ms after the last fault` : `not within ${tookMs} ms`,
  );
  return context.now;
}

/** Runs the checks that all drills share, once the load has stopped, and builds the result. */
async function checkDrill(
  drill: Drill,
  context: DrillContext,
  { loadStartMs, recoveredMs }: LoadPeriod,
): Promise<FinishedDrill> {
  const { cluster, load, injections, checks } = context;
  context.options.progress.phase('comparing states, checking the history');
  const stateHash = await checkConvergence(context);
  for (const id of cluster.running)
    await recordFinalValues(context, id).catch((error) =>
      context.check('every replica can be read', false, `replica ${id}: ${messageOf(error)}`),
    );
  const longestGap = load.longestGap(loadStartMs, recoveredMs);
  // `mayStall` marks a drill whose faults are allowed to make the cluster unavailable.
  if (!drill.mayStall) {
    const detail = `longest gap ${Math.round(longestGap.ms)} ms, at most ${GAP_MS_MAX} ms`;
    context.check('operations went on', longestGap.ms <= GAP_MS_MAX, detail);
  }
  for (const unexpectedExit of cluster.unexpectedExits)
    context.check('no replica ended by itself', false, unexpectedExit);
  const history = load.recorder.history();
  // Transactions and watchers have invariants of their own: the total of some bank accounts, the value of a counter,
  // and the events that each watcher received. checkHistory() below covers the plain reads and writes.
  const dataReport = await load.checkData(history.operations);

  // A drill without writes would lose nothing and prove nothing.
  const countSucceeded = (op: string): number =>
    history.operations.filter((each) => each.op === op && each.outcome === 'ok').length;
  const puts = countSucceeded('put');
  const gets = countSucceeded('get');
  const transactions = dataReport.bank.transfers + dataReport.counter.value;
  context.check(
    'there was something to lose',
    Math.min(puts, gets, transactions) > 0,
    `${puts} puts, ${gets} gets, ${transactions} transactions`,
  );

  const historyReport = checkHistory(history, { timeLimitMs: CHECK_MS_MAX, now: () => performance.now() });
  const ok =
    historyReport.verdict === 'ok' && dataReport.findings.length === 0 && checks.every((check) => check.ok);
  return {
    ...context.setting,
    verdict: ok ? 'passed' : 'failed',
    tookMs: recoveredMs,
    injections,
    longestGap,
    checks,
    history,
    report: historyReport,
    data: dataReport,
    errors: load.errors,
    stateHash,
    scratch: ok ? null : cluster.dir,
  };
}

/**
 * Waits until all replicas have applied the same slots, and checks that their state hashes are equal. Returns the
 * common hash, or null if there is none.
 */
async function checkConvergence(context: DrillContext): Promise<string | null> {
  const { cluster, ids } = context;
  // The detail text of the check: the distinct state hashes, or else a description of what went wrong.
  let detail = 'not all replicas responded';
  let hash: string | null = null;
  await cluster.waitFor(RECOVERY_MS_MAX, async () => {
    const states = await cluster.states();
    if (states.length < ids.length) return false;
    const chosenThrough = Math.max(...states.map((state) => state.chosenThrough));
    const behind = states.filter((state) => state.appliedThrough !== chosenThrough);
    detail = `replicas ${behind.map((state) => state.id).join(', ')} did not catch up with slot ${chosenThrough}`;
    if (behind.length > 0) return false;
    const hashes = new Set(states.map((state) => state.stateHash));
    detail = [...hashes].join(', ');
    hash = hashes.size === 1 ? detail : null;
    return true;
  });
  // A replica that detected divergence has replaced its state and is correct at the end, but the drill must still fail.
  const diverged = ids.filter((id) => cluster.log(id).includes(DIVERGED_LOG_EVENT));
  if (diverged.length > 0) detail = `the state of replica ${diverged.join(', ')} diverged and was replaced`;
  context.check('all replicas hold the same', hash !== null && diverged.length === 0, detail);
  return hash;
}

/**
 * Records a replica's final value of every key that a client may have written.
 * @throws Error if the replica does not respond
 */
async function recordFinalValues({ cluster, load }: DrillContext, id: number): Promise<void> {
  const scan = (prefix: string) => staleScan(cluster.address(id), prefix);
  const entries = new Map(
    [...(await scan(SHARED_PREFIX)), ...(await scan(WRITE_ONCE_PREFIX))].map((entry) => [entry.key, entry]),
  );
  for (const key of load.keys)
    load.recorder.final({ replica: String(id), key, value: null, ...entries.get(key) });
}

/** The history as JSON lines, which `kvctl check` reads. */
function* linesOf({ operations, finals = [] }: History): Iterable<string> {
  yield `${formatHeader({})}\n`;
  for (const operation of operations) yield `${formatOperation(operation)}\n`;
  for (const final of finals) yield `${formatFinal(final)}\n`;
}
