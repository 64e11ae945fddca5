/**
 * `kvctl bench`: measures a running cluster under load from this process. It uses keys of its own and removes
 * them afterwards.
 */
import type { KvdClient } from '@kvd/client';
import { randomBytes } from 'node:crypto';
import { NotBegun, seededRandom } from '@kvd/trials';
import {
  benchFields,
  type BenchSetting,
  benchText,
  KeySpace,
  loadRecords,
  measure,
  Meter,
  Progress,
  removeEntries,
  removeRecords,
  type Target,
  Values,
} from '@kvd/trials/bench';
import type { Context } from '../context.js';
import { describeError, EXIT, type ExitCode, unavailable } from '../errors.js';
import { askReplicas, textOf } from '../replicas.js';
import { Stop } from '../stop.js';
import { type BenchArgs, toSetting } from './bench-setting.js';

/** Exits with 1 when no operation succeeded. When it is interrupted, it reports what it has measured. */
export async function bench(context: Context, args: BenchArgs): Promise<ExitCode> {
  const setting = toSetting(args);
  const stop = new Stop(context.stop);
  const clients = await connectAll(context, setting.connections).catch((error: unknown) => {
    stop.end();
    throw error;
  });
  // Each run has its own prefix, so that it disturbs no other run and no keys under bench/.
  const keys = new KeySpace(`bench/${randomBytes(4).toString('hex')}/`, setting.keys);
  const progress = new Progress();
  let exitCode: ExitCode = EXIT.done;
  let removed = true;
  try {
    exitCode = await loadAndMeasure(context, setting, clients, keys, progress, stop);
  } catch (error) {
    throw error instanceof NotBegun ? unavailable(error.message) : error;
  } finally {
    // From here on Ctrl-C ends kvctl at once.
    stop.end();
    progress.end();
    if (!setting.keep) removed = await remove(context, setting, clients, keys, progress);
    await Promise.all(clients.map((client) => client.close()));
  }
  return removed ? exitCode : EXIT.unavailable;
}

async function loadAndMeasure(
  context: Context,
  setting: BenchSetting,
  clients: readonly KvdClient[],
  keys: KeySpace,
  progress: Progress,
  stop: Stop,
): Promise<ExitCode> {
  const values = new Values(seededRandom(setting.seed + 1), setting.valueBytes);
  const meter = new Meter();
  const { timeoutMs, consistency } = context;
  await load(setting, clients, keys, values, progress, stop.signal);
  if (stop.by !== null) {
    context.out.note('kvctl: interrupted before anything was measured');
    return stop.exitCode;
  }
  const target = await targetOf(context);
  const scene = { setting, clients, keys, values, meter, progress, stop: stop.signal, timeoutMs };
  const ended = await measure(scene);
  const facts = { ...ended, target, consistency, prefix: keys.prefix, interrupted: stop.by !== null };
  await context.out.result(benchFields(setting, facts, meter), benchText(setting, facts, meter));
  if (stop.by !== null) return stop.exitCode;
  return meter.figures().count > 0 ? EXIT.done : EXIT.negative;
}

async function load(
  { keys: total }: BenchSetting,
  clients: readonly KvdClient[],
  keys: KeySpace,
  values: Values,
  progress: Progress,
  stop: AbortSignal,
): Promise<void> {
  let loaded = 0;
  const done = (): number => loaded;
  progress.begin({ name: 'loading', total, done, operations: done, failures: () => 0 });
  await loadRecords(clients, keys, values, stop, () => loaded++);
  progress.end();
}

/** Removes the keys. Returns false, with a message, when some may be left. */
async function remove(
  context: Context,
  { workload }: BenchSetting,
  clients: readonly KvdClient[],
  keys: KeySpace,
  progress: Progress,
): Promise<boolean> {
  const [client] = clients;
  if (client === undefined) return true;
  let removed = 0;
  const done = (): number => removed;
  progress.begin({ name: 'removing', total: keys.end, done, operations: done, failures: () => 0 });
  try {
    await removeRecords(client, keys, (count) => {
      removed += count;
    });
    if (workload.mix.append !== undefined) await removeEntries(client);
    return true;
  } catch (error) {
    const { code, message } = describeError(error);
    context.out.note(
      `kvctl: not all keys were removed (${code}: ${message}); do it with: kvctl del --prefix ${keys.prefix}`,
    );
    return false;
  } finally {
    progress.end();
  }
}

async function connectAll(context: Context, count: number): Promise<readonly KvdClient[]> {
  const outcomes = await Promise.allSettled(Array.from({ length: count }, () => context.connect()));
  const clients = outcomes.flatMap((outcome) => (outcome.status === 'fulfilled' ? [outcome.value] : []));
  const failed = outcomes.find((outcome) => outcome.status === 'rejected');
  if (failed === undefined) return clients;
  await Promise.all(clients.map((client) => client.close()));
  throw failed.reason;
}

async function targetOf({ endpoints, timeoutMs, stragglersMs, tls }: Context): Promise<Target> {
  const reports = await askReplicas(endpoints, timeoutMs, stragglersMs, tls);
  const reachable = reports.filter((report) => report.reachable);
  return {
    replicas: reports.length,
    reachable: reachable.length,
    leader: reachable.find((report) => report.status.role === 'leader')?.id ?? null,
    versions: [...new Set(reachable.map((report) => textOf(report, 'version')))],
  };
}
