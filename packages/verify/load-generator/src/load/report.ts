/**
 * Formats the result of a `kvctl bench` run as JSON and as text. No I/O.
 *
 * The figures come from the `Meter`, which keeps latency and throughput for each kind of operation (put, get, …). The
 * `watch` workload has an extra kind, `event`: the time from the start of a put until a watcher receives its event. A
 * run is either an open loop, which starts `rate` operations per second, or a closed loop (`rate` is null).
 */
import Table from 'cli-table3';
import { formatNumber, formatSeconds } from '../format.js';
import type { OperationStats, Meter } from './meter.js';
import type { BenchSettings, OperationKind } from './workloads.js';

/** The cluster that was measured. */
export interface BenchTarget {
  readonly replicas: number;
  readonly reachable: number;
  /** Null when no leader was known. */
  readonly leader: number | null;
  /** The distinct kvd versions among the replicas that responded. */
  readonly versions: readonly string[];
}

/** Metadata about a run, in addition to its measurements. */
export interface BenchRunInfo extends BenchOutcome {
  readonly target: BenchTarget;
  /** The consistency of the run's reads: linearizable or stale. */
  readonly consistency: string;
  /** The prefix of all keys that the run wrote. */
  readonly prefix: string;
  readonly interrupted: boolean;
}

/** Results of a measurement that the meter does not record. */
export interface BenchOutcome {
  /** In an open loop: operations that were due but never started. */
  readonly skipped: number;
  /** Operations in flight when the run was interrupted. */
  readonly unfinished: number;
  /** Watchers that did not see every acknowledged put. */
  readonly watchersBehind: number;
  /**
   * The number of cores that this process used under load. Near 1 the client itself may have been the
   * bottleneck.
   */
  readonly clientCpu: number;
}

/**
 * Above this many cores, the report warns that the client may have been the bottleneck. JavaScript runs on one core,
 * although garbage collection and compilation may use more.
 */
const BUSY_CPU = 0.9;

/** Formats the result as one JSON object. The top-level figures cover all operations, or for `watch`, its events. */
export function benchFields(
  settings: BenchSettings,
  info: BenchRunInfo,
  meter: Meter,
): Record<string, unknown> {
  const { workload, rate, durationMs, count, watchers, ...otherSettings } = settings;
  return {
    workload: workload.name,
    ...meter.stats(primaryKinds(meter)),
    operations: Object.fromEntries(meter.kinds.map((kind) => [kind, meter.stats([kind])])),
    measuredMs: Math.round(meter.measuredMs),
    interrupted: info.interrupted,
    skipped: info.skipped,
    unfinished: info.unfinished,
    ...(watchers === 0 ? {} : { watchers, watchersBehind: info.watchersBehind }),
    setting: {
      loop: rate === null ? 'closed' : 'open',
      rate,
      ...otherSettings,
      durationMs: Number.isFinite(durationMs) ? durationMs : null,
      count: Number.isFinite(count) ? count : null,
      mix: workload.mix,
      distribution: workload.distribution,
      consistency: info.consistency,
      prefix: info.prefix,
    },
    cluster: info.target,
    client: { node: process.version, cpu: Number(info.clientCpu.toFixed(2)) },
  };
}

/** Formats the result as human-readable text. */
export function benchText(settings: BenchSettings, info: BenchRunInfo, meter: Meter): string {
  const lines = [
    headline(settings, info),
    `measured for ${formatSeconds(meter.measuredMs)} after ${formatSeconds(settings.warmUpMs)} of warm-up${
      info.interrupted ? ', interrupted' : ''
    }; latencies in ms${settings.rate === null ? '' : ', from when an operation was due'}`,
    statsTable(meter),
  ];
  const { errors, absent } = meter.stats();
  for (const [code, failed] of Object.entries(errors)) lines.push(`${code}: ${formatNumber(failed)}`);
  if (absent > 0) lines.push(`${plural(absent, 'operation')} did not find the key`);
  if (info.skipped > 0)
    lines.push(`${formatNumber(info.skipped)} operations were due but skipped: the rate was too high`);
  if (info.unfinished > 0) lines.push(`${plural(info.unfinished, 'operation')} did not finish`);
  if (info.watchersBehind > 0)
    lines.push(
      `${formatNumber(info.watchersBehind)} of ${settings.watchers} watchers did not receive all events`,
    );
  if (info.clientCpu > BUSY_CPU)
    lines.push(
      `this process used ${info.clientCpu.toFixed(2)} cores: the client itself may have been the bottleneck`,
    );
  return lines.join('\n');
}

function headline(settings: BenchSettings, { target, consistency }: BenchRunInfo): string {
  const { workload, rate, inFlight, connections, keys, valueBytes, watchers, seed } = settings;
  const { replicas, reachable, leader, versions } = target;
  const loop = rate === null ? 'closed loop' : `open loop, ${formatNumber(rate)} per second`;
  const parts = [
    loop,
    `${rate === null ? '' : 'at most '}${formatNumber(inFlight)} in flight on ${plural(connections, 'connection')}`,
    `${formatNumber(keys)} keys (${workload.distribution}) with ${formatNumber(valueBytes)} B`,
    ...(watchers === 0 ? [] : [plural(watchers, 'watcher')]),
    `${consistency} reads`,
    `seed ${seed}`,
  ];
  const unreachable = reachable === replicas ? '' : `, ${replicas - reachable} of them unreachable`;
  const leaderText = leader === null ? 'no leader' : `leader: replica ${leader}`;
  return `${workload.name} on ${plural(replicas, 'replica')}${unreachable} (kvd ${versions.join(', ')}; ${leaderText}): ${parts.join(', ')}`;
}

function statsTable(meter: Meter): string {
  const head = ['', 'per second', 'count', 'min', 'mean', 'p50', 'p90', 'p99', 'p99.9', 'max', 'errors'];
  const table = new Table({
    head,
    colAligns: head.map((_, index) => (index === 0 ? 'left' : 'right')),
    style: { head: [], border: [], compact: true },
  });
  const { kinds } = meter;
  for (const kind of kinds) table.push(row(kind, meter.stats([kind])));
  // No total for `watch`: puts and the events that they cause cannot be added up.
  if (kinds.length > 1 && !kinds.includes('event')) table.push(row('all', meter.stats()));
  return table.toString();
}

function row(name: string, stats: OperationStats): string[] {
  const { throughput, count, min, mean, p50, p90, p99, max, errors } = stats;
  const latencies = [min, mean, p50, p90, p99, stats['p99.9'], max];
  const failed = Object.values(errors).reduce((sum, failures) => sum + failures, 0);
  return [
    name,
    formatNumber(Math.round(throughput)),
    formatNumber(count),
    ...latencies.map((ms) => (ms === null ? '' : ms.toFixed(2))),
    formatNumber(failed),
  ];
}

/** The kinds that the top-level figures cover. In `watch` that is only the events; the puts exist to cause them. */
function primaryKinds(meter: Meter): readonly OperationKind[] {
  return meter.kinds.includes('event') ? ['event'] : meter.kinds;
}

function plural(count: number, noun: string): string {
  return `${formatNumber(count)} ${noun}${count === 1 ? '' : 's'}`;
}
