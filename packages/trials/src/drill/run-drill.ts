/**
 * Runs one drill: starts a cluster of real processes from a template, puts load on it, lets the drill inflict
 * its faults, ends all faults, and checks what must hold. A drill that breaks off has failed. What happened
 * until then is judged anyway.
 */
import {
  checkHistory,
  type EntryRead,
  formatFinal,
  formatHeader,
  formatOperation,
  type History,
  type HistoryReport,
} from '@kvd/checker';
import { once } from 'node:events';
import { createWriteStream, mkdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { seededRandom } from '../random.js';
import { DrillCluster } from './cluster/drill-cluster.js';
import { Network } from './cluster/network.js';
import type { Templates } from './cluster/templates.js';
import { type Drill, NotHere } from './drill.js';
import { staleScan } from './load/drill-client.js';
import { Load } from './load/load.js';
import { OWN_PREFIX, SHARED_PREFIX } from './load/workload.js';
import type { DataReport } from './model/report.js';
import type { DrillResult, DrillSetting, FinishedDrill } from './report/result.js';
import { type Injection, type MemberTools, Stage } from './stage.js';

/** The longest pause of a cluster whose majority is always up and connected. */
const GAP_MS_MAX = 5_000;
/** Time from the end of all faults until every client is served, and until all states are equal. */
const RECOVERY_MS_MAX = 30_000;
const CALM_MS = 300;
const CHECK_MS_MAX = 60_000;
/** A replica logs this when the hashes of the others say that its state is wrong. */
const DIVERGED = '"event":"state-diverged"';

/** Is told how a drill goes on. */
export interface Watcher {
  injected(injection: Injection): void;
  /** Called several times a second. */
  progress(load: Load, nowMs: number): void;
  /** Says what the drill does at the moment, besides the load. */
  phase(what: string): void;
}

export interface RunOptions {
  /** The parent of the drill's scratch directory, which is removed when the drill passes. */
  readonly dir: string;
  readonly templates: Templates;
  readonly members: MemberTools;
  readonly watcher: Watcher;
}

const PROGRESS_MS = 200;
/** The name of the recorded history in the scratch directory of a failed drill. */
export const HISTORY_FILE = 'history.jsonl';

/** @throws NotBegun when no cluster can be founded for the template */
export async function runDrill(
  drill: Drill,
  setting: DrillSetting,
  options: RunOptions,
): Promise<DrillResult> {
  const dir = path.join(options.dir, drill.name);
  mkdirSync(dir);
  options.watcher.phase('starting');
  const template = await options.templates.of(setting.replicas);
  const environment = drill.environment && ((id: number) => drill.environment?.(dir, id) ?? {});
  const cluster = new DrillCluster({ ...template, dir, environment });
  const random = seededRandom(setting.seed);
  const network = await Network.open(cluster.ids, (id) => cluster.address(id), random);
  const run = new Run(drill, setting, cluster, network, { ...options, dir, random });
  try {
    return await run.toTheEnd(template.dir);
  } catch (error) {
    if (!(error instanceof NotHere)) throw error;
    return { ...setting, verdict: 'skipped', reason: error.message };
  } finally {
    await run.close();
  }
}

class Run {
  private readonly load: Load;
  private readonly stage: Stage;
  private beganMs = performance.now();
  private loadedMs = 0;
  private healedMs = 0;
  private endedMs = 0;
  private progress: NodeJS.Timeout | null = null;
  private closed = false;

  constructor(
    private readonly drill: Drill,
    private readonly setting: DrillSetting,
    private readonly cluster: DrillCluster,
    private readonly network: Network,
    private readonly parts: RunOptions & { readonly random: () => number },
  ) {
    const { clients, seed, durationMs } = setting;
    const { dir, random, watcher, members } = parts;
    const now = (): number => performance.now() - this.beganMs;
    this.load = new Load({ clients, seed, endpoints: cluster.endpoints, now });
    this.stage = new Stage({
      members,
      cluster,
      network,
      load: this.load,
      random,
      dir,
      durationMs,
      now,
      onInjection: (injection) => watcher.injected(injection),
    });
  }

  /** @throws NotHere when this machine does not allow the drill */
  async toTheEnd(templateDir: string): Promise<FinishedDrill> {
    this.drill.prepare?.(this.stage);
    try {
      await this.start(templateDir);
      await this.drill.inflict(this.stage);
      this.stage.check('the drill was done', true, `${this.stage.injections.length} injections`);
    } catch (error) {
      this.brokeOff(error);
    }
    await this.recover();
    const finished = await this.judge();
    await this.close();
    if (finished.verdict === 'passed') rmSync(this.parts.dir, { recursive: true, force: true });
    else await writeHistory(path.join(this.parts.dir, HISTORY_FILE), finished.history);
    return finished;
  }

  async close(): Promise<void> {
    if (this.closed) return;
    this.closed = true;
    if (this.progress !== null) clearInterval(this.progress);
    await this.load.data.close();
    await this.cluster.close();
    this.network.close();
    this.drill.cleanUp?.(this.stage);
  }

  private async start(templateDir: string): Promise<void> {
    this.cluster.adopt(templateDir);
    this.stage.restart(...this.stage.ids);
    await this.stage.ready(...this.stage.ids);
    this.beganMs = performance.now();
    await this.load.start();
    this.loadedMs = this.stage.now;
    const { watcher } = this.parts;
    this.progress = setInterval(() => watcher.progress(this.load, this.stage.now), PROGRESS_MS);
    await this.stage.pause(CALM_MS);
  }

  /** Ends all faults and waits until all clients are served. */
  private async recover(): Promise<void> {
    this.network.heal();
    for (const id of this.stage.ids) this.cluster.resume(id);
    this.stage.restart(...this.stage.ids.filter((id) => !this.cluster.isRunning(id)));
    this.healedMs = this.stage.now;
    const served = await this.cluster.waitFor(RECOVERY_MS_MAX, () =>
      Promise.resolve(this.load.allSucceededSince(this.healedMs)),
    );
    this.endedMs = this.stage.now;
    const tookMs = Math.round(this.endedMs - this.healedMs);
    const detail = served ? `${tookMs} ms after the last fault` : `not within ${tookMs} ms`;
    this.stage.check('every client was served again', served, detail);
    try {
      await this.drill.examine?.(this.stage);
    } catch (error) {
      this.brokeOff(error);
    }
    await this.load.stop();
    if (this.progress !== null) clearInterval(this.progress);
  }

  private async judge(): Promise<FinishedDrill> {
    this.parts.watcher.phase('comparing states, checking the history');
    const stateHash = await this.compareStates();
    await this.readFinals();
    const longestGap = this.load.longestGap(this.loadedMs, this.endedMs);
    if (this.drill.goesOn) {
      const detail = `longest break ${Math.round(longestGap.ms)} ms, at most ${GAP_MS_MAX} ms`;
      this.stage.check('operations went on', longestGap.ms <= GAP_MS_MAX, detail);
    }
    for (const surprise of this.cluster.surprises)
      this.stage.check('no replica ended by itself', false, surprise);
    const history = this.load.recorder.history();
    const data = await this.load.data.judge(history.operations);
    this.checkWork(history, data);
    const now = (): number => performance.now();
    const report: HistoryReport = checkHistory(history, { timeLimitMs: CHECK_MS_MAX, now });
    const { injections, checks } = this.stage;
    const isSound = report.verdict === 'ok' && data.findings.length === 0;
    const ok = isSound && checks.every((check) => check.ok);
    return {
      ...this.setting,
      verdict: ok ? 'passed' : 'failed',
      tookMs: this.endedMs,
      injections,
      longestGap,
      checks,
      history,
      report,
      data,
      errors: this.load.errors,
      stateHash,
      scratch: ok ? null : this.parts.dir,
    };
  }

  /** Checks that clients did enough. A drill without writes would lose nothing and prove nothing. */
  private checkWork({ operations }: History, { bank, counter }: DataReport): void {
    const done = (op: string): number =>
      operations.filter((operation) => operation.op === op && operation.outcome === 'ok').length;
    const counts = {
      puts: done('put'),
      gets: done('get'),
      transactions: bank.transfers + counter.value,
    };
    const detail = Object.entries(counts).map(([what, count]) => `${count} ${what}`);
    const ok = Object.values(counts).every((count) => count > 0);
    this.stage.check('there was something to lose', ok, detail.join(', '));
  }

  private brokeOff(error: unknown): void {
    const what = error instanceof Error ? error.message : String(error);
    this.stage.check('the drill was done', false, `it broke off: ${what}`);
  }

  /** Waits until all replicas have applied the same slots. Returns the hash that they share, or null. */
  private async compareStates(): Promise<string | null> {
    let found = 'not all replicas answered';
    let hash: string | null = null;
    await this.cluster.waitFor(RECOVERY_MS_MAX, async () => {
      const states = await this.cluster.states();
      if (states.length < this.stage.ids.length) return false;
      const goal = Math.max(...states.map((state) => state.chosenThrough));
      const behind = states.filter((state) => state.appliedThrough !== goal);
      found = `replicas ${behind.map((state) => state.id).join(', ')} did not catch up with slot ${goal}`;
      if (behind.length > 0) return false;
      const hashes = new Set(states.map((state) => state.stateHash));
      found = [...hashes].join(', ');
      hash = hashes.size === 1 ? found : null;
      return true;
    });
    const detail = this.divergences() || found;
    this.stage.check('all replicas hold the same', hash !== null && detail === found, detail);
    return hash;
  }

  /**
   * Names the replicas that found their state wrong. They replace it and are right at the end, but it was a
   * fault.
   */
  private divergences(): string {
    const diverged = this.stage.ids.filter((id) => this.cluster.log(id).includes(DIVERGED));
    return diverged.length > 0
      ? `found wrong, and replaced: the state of replica ${diverged.join(', ')}`
      : '';
  }

  private async readFinals(): Promise<void> {
    const { keys } = this.load;
    for (const id of this.cluster.running) {
      try {
        const address = this.cluster.address(id);
        const entries = new Map<string, EntryRead>();
        for (const prefix of [SHARED_PREFIX, OWN_PREFIX]) {
          const read = await staleScan(address, prefix);
          if (read.outcome !== 'ok') throw new Error(read.error ?? 'no answer');
          for (const entry of read.entries ?? []) entries.set(entry.key, entry);
        }
        for (const key of keys) {
          const entry = entries.get(key) ?? { key, value: null };
          this.load.recorder.final({ replica: String(id), ...entry });
        }
      } catch (error) {
        const what = error instanceof Error ? error.message : String(error);
        this.stage.check('every replica can be read', false, `replica ${id}: ${what}`);
      }
    }
  }
}

/** Writes the history as JSON lines, which `kvctl check` reads. */
async function writeHistory(file: string, history: History): Promise<void> {
  const { operations, finals = [] } = history;
  const stream = createWriteStream(file);
  stream.write(`${formatHeader({})}\n`);
  for (const operation of operations) stream.write(`${formatOperation(operation)}\n`);
  for (const final of finals) stream.write(`${formatFinal(final)}\n`);
  stream.end();
  await once(stream, 'finish');
}
