/**
 * `kvctl drill`: lists and runs drills. A drill is a Jepsen-style test (@kvd/drills): it starts a temporary cluster of
 * real kvd processes, injects one scenario of faults while clients send requests, and checks the results that the
 * clients observed for consistency.
 */
import { RunSetupError, SEED_MAX } from '@kvd/load-generator';
import {
  type Drill,
  type DrillResult,
  DRILLS,
  type DrillSettings,
  LiveProgress,
  reportPage,
  resultLine,
  resultText,
  runDrill,
  summaryText,
  Templates,
} from '@kvd/drills';
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { messageOf } from '@kvd/store-protocol';
import type { Context } from '../context.js';
import { CliError, describeError, EXIT, type ExitCode, usage } from '../errors.js';
import { MembersClient } from '../members/members-client.js';
import { progressOf } from '@kvd/protocol';
import { exitCodeOfSignal } from '../stop.js';
import { requireReplicaPlatform } from '../platform.js';

export interface DrillArgs {
  readonly name: string;
  readonly replicas?: number | undefined;
  readonly seed?: number | undefined;
  /** In seconds. */
  readonly duration: number;
  readonly clients: number;
  /** The file to write an HTML report to. */
  readonly report?: string | undefined;
}

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;
/** Options for rmSync(). It retries because a killed replica may still write for a moment. */
const REMOVE_OPTIONS = { recursive: true, force: true, maxRetries: 5, retryDelay: 50 } as const;
const NAME_WIDTH = Math.max(...DRILLS.map(({ name }) => name.length)) + 2;

export async function drillList(context: Context): Promise<ExitCode> {
  for (const { name, about, replicas, replicasMin, unsupportedReason } of DRILLS) {
    const reason = unsupportedReason?.() ?? null;
    const text = `${name.padEnd(NAME_WIDTH)}${about}${reason === null ? '' : ` (not available here: ${reason})`}`;
    await context.out.result({ name, about, replicas, replicasMin, skipped: reason }, text);
  }
  return EXIT.done;
}

/** Exits with 1 when a drill failed. */
export async function drillRun(context: Context, args: DrillArgs): Promise<ExitCode> {
  requireReplicaPlatform();
  const drills = selectDrills(args);
  await checkReportWritable(args.report);
  const dir = mkdtempSync(path.join(tmpdir(), 'kvd-drill-'));
  const results: DrillResult[] = [];
  const stopListening = cleanUpOnExit(dir, results);
  const useColor = context.out.format === 'text' && context.out.isTerminal && process.stdout.hasColors();
  try {
    // A template is a bootstrapped cluster that drills start from. One is created for each number of replicas.
    const templates = new Templates(dir);
    const seed = args.seed ?? Math.floor(Math.random() * SEED_MAX);
    for (const drill of drills) {
      const result = await runOne(drill, settingOf(drill, args, seed), dir, templates);
      results.push(result);
      if (useColor) await context.out.writeUnescaped(`${resultText(result, true)}\n`);
      else await context.out.result(resultLine(result), resultText(result, false));
    }
  } finally {
    stopListening();
    removeScratchData(dir, results);
  }
  if (drills.length > 1 && context.out.format === 'text')
    await context.out.write(`${summaryText(results)}\n`);
  if (args.report !== undefined) {
    await writeFile(args.report, reportPage(results, new Date().toISOString()));
    context.out.log(`the report is in ${args.report}`);
  }
  return results.some((result) => result.verdict === 'failed') ? EXIT.negative : EXIT.done;
}

/**
 * Selects the drills to run.
 * @throws CliError usage if there is no such drill, or if it needs more replicas
 */
function selectDrills({ name, replicas }: DrillArgs): readonly Drill[] {
  if (name === 'all') return DRILLS;
  const drill = DRILLS.find((known) => known.name === name);
  if (drill === undefined) {
    throw usage(`unknown drill '${name}': kvctl drill list shows them, 'all' runs all of them`);
  }
  if (replicas !== undefined && replicas < drill.replicasMin) {
    throw usage(`${name} needs at least ${drill.replicasMin} replicas, not ${replicas}`);
  }
  return [drill];
}

/**
 * Checks up front that the report can be written, not after an hour of drills.
 * @throws CliError usage
 */
async function checkReportWritable(file: string | undefined): Promise<void> {
  if (file === undefined) return;
  try {
    await writeFile(file, '');
  } catch (error) {
    throw usage(`--report: cannot write ${file}: ${messageOf(error)}`);
  }
}

function settingOf(drill: Drill, args: DrillArgs, seed: number): DrillSettings {
  const { name, about, replicas } = drill;
  return {
    name,
    about,
    replicas: args.replicas ?? replicas,
    clients: args.clients,
    seed,
    durationMs: args.duration * 1000,
  };
}

async function runOne(
  drill: Drill,
  setting: DrillSettings,
  dir: string,
  templates: Templates,
): Promise<DrillResult> {
  const tooFew =
    setting.replicas < drill.replicasMin ? `it needs at least ${drill.replicasMin} replicas` : null;
  const reason = drill.unsupportedReason?.() ?? tooFew;
  if (reason !== null) return { ...setting, verdict: 'skipped', reason };
  const progress = new LiveProgress(setting);
  try {
    return await runDrill(drill, setting, {
      dir,
      templates,
      progress,
      // Drills that change the membership use the same code as `kvctl member`.
      members: { MembersClient, progressOf },
    });
  } catch (error) {
    throw error instanceof RunSetupError ? new CliError(EXIT.negative, 'KVCTL_DRILL', error.message) : error;
  } finally {
    progress.clear();
  }
}

/** Removes the temporary files in `dir`, but keeps the directory (`scratch`) of each failed drill for debugging. */
function removeScratchData(dir: string, results: readonly DrillResult[]): void {
  const keptDirectories = results.flatMap((result) =>
    result.verdict === 'failed' && result.scratch !== null ? [path.basename(result.scratch)] : [],
  );
  for (const name of readdirSync(dir)) {
    if (!keptDirectories.includes(name)) rmSync(path.join(dir, name), REMOVE_OPTIONS);
  }
  if (keptDirectories.length === 0) rmSync(dir, REMOVE_OPTIONS);
}

/**
 * Installs handlers that remove the temporary files if kvctl exits early: on Ctrl-C, or when its terminal or output
 * pipe is closed. The replicas exit together with kvctl. Also presets the exit code to EXIT.unknown, so that an
 * unfinished run does not look like a pass. Returns a function that undoes both.
 */
function cleanUpOnExit(dir: string, results: readonly DrillResult[]): () => void {
  const onSignal = (signal: NodeJS.Signals): void => process.exit(exitCodeOfSignal(signal));
  // Must run after the exit handlers that stop replicas and unmount disks, which are registered ahead of this one.
  const onExit = (): void => {
    try {
      removeScratchData(dir, results);
    } catch (error) {
      process.stderr.write(`kvctl: ${dir} could not be removed: ${describeError(error).message}\n`);
    }
  };
  process.exitCode = EXIT.unknown;
  process.on('exit', onExit);
  for (const signal of SIGNALS) process.on(signal, onSignal);
  return () => {
    process.exitCode = undefined;
    process.removeListener('exit', onExit);
    for (const signal of SIGNALS) process.removeListener(signal, onSignal);
  };
}
