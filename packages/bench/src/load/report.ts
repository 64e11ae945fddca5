/** Formats the result of a benchmark run as JSON and as text. Pure. */
import Table from 'cli-table3';
import { number, seconds } from '../format.js';
import type { Figures, Meter } from './meter.js';
import type { BenchSetting, Kind } from './workloads.js';

/** The cluster that was measured. */
export interface Target {
  readonly replicas: number;
  readonly reachable: number;
  /** Null when no leader was known. */
  readonly leader: number | null;
  /** The different versions of the replicas that answered. */
  readonly versions: readonly string[];
}

/** Metadata about a run, in addition to its measurements. */
export interface BenchRunInfo extends Measured {
  readonly target: Target;
  readonly consistency: string;
  /** The prefix of its keys. */
  readonly prefix: string;
  readonly interrupted: boolean;
}

/** Results of a measurement that the meter does not record. */
export interface Measured {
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

/** JavaScript runs on one core. Garbage collection and compilation may use more. */
const BUSY_CPU = 0.9;

/** Formats the result as one JSON object. The top-level figures cover all operations, or for `watch`, its events. */
export function benchFields(
  setting: BenchSetting,
  facts: BenchRunInfo,
  meter: Meter,
): Record<string, unknown> {
  const { workload, rate, durationMs, count, watchers, ...given } = setting;
  return {
    workload: workload.name,
    ...meter.figures(headKinds(meter)),
    operations: Object.fromEntries(meter.kinds.map((kind) => [kind, meter.figures([kind])])),
    measuredMs: Math.round(meter.measuredMs),
    interrupted: facts.interrupted,
    skipped: facts.skipped,
    unfinished: facts.unfinished,
    ...(watchers === 0 ? {} : { watchers, watchersBehind: facts.watchersBehind }),
    setting: {
      loop: rate === null ? 'closed' : 'open',
      rate,
      ...given,
      durationMs: Number.isFinite(durationMs) ? durationMs : null,
      count: Number.isFinite(count) ? count : null,
      mix: workload.mix,
      distribution: workload.distribution,
      consistency: facts.consistency,
      prefix: facts.prefix,
    },
    cluster: facts.target,
    client: { node: process.version, cpu: Number(facts.clientCpu.toFixed(2)) },
  };
}

/** Formats the result as human-readable text. */
export function benchText(setting: BenchSetting, facts: BenchRunInfo, meter: Meter): string {
  const lines = [
    headline(setting, facts),
    `measured for ${seconds(meter.measuredMs)} after ${seconds(setting.warmUpMs)} of warm-up${
      facts.interrupted ? ', interrupted' : ''
    }; latencies in ms${setting.rate === null ? '' : ', from when an operation was due'}`,
    figuresTable(meter),
  ];
  const { errors, absent } = meter.figures();
  for (const [code, failed] of Object.entries(errors)) lines.push(`${code}: ${number(failed)}`);
  if (absent > 0) lines.push(`${plural(absent, 'operation')} did not find the key`);
  if (facts.skipped > 0)
    lines.push(`${number(facts.skipped)} operations were due but skipped: the rate was too high`);
  if (facts.unfinished > 0) lines.push(`${plural(facts.unfinished, 'operation')} did not finish`);
  if (facts.watchersBehind > 0)
    lines.push(`${number(facts.watchersBehind)} of ${setting.watchers} watchers did not receive all events`);
  if (facts.clientCpu > BUSY_CPU)
    lines.push(
      `this process used ${facts.clientCpu.toFixed(2)} cores: the client itself may have been the bottleneck`,
    );
  return lines.join('\n');
}

function headline(setting: BenchSetting, { target, consistency }: BenchRunInfo): string {
  const { workload, rate, inFlight, connections, keys, valueBytes, watchers, seed } = setting;
  const { replicas, reachable, leader, versions } = target;
  const loop = rate === null ? 'closed loop' : `open loop, ${number(rate)} per second`;
  const parts = [
    loop,
    `${rate === null ? '' : 'at most '}${number(inFlight)} in flight on ${plural(connections, 'connection')}`,
    `${number(keys)} keys (${workload.distribution}) with ${number(valueBytes)} B`,
    ...(watchers === 0 ? [] : [plural(watchers, 'watcher')]),
    `${consistency} reads`,
    `seed ${seed}`,
  ];
  const away = reachable === replicas ? '' : `, ${replicas - reachable} of them unreachable`;
  const led = leader === null ? 'no leader' : `leader: replica ${leader}`;
  return `${workload.name} on ${plural(replicas, 'replica')}${away} (kvd ${versions.join(', ')}; ${led}): ${parts.join(', ')}`;
}

function figuresTable(meter: Meter): string {
  const head = ['', 'per second', 'count', 'min', 'mean', 'p50', 'p90', 'p99', 'p99.9', 'max', 'errors'];
  const table = new Table({
    head,
    colAligns: head.map((_, index) => (index === 0 ? 'left' : 'right')),
    style: { head: [], border: [], compact: true },
  });
  const { kinds } = meter;
  for (const kind of kinds) table.push(row(kind, meter.figures([kind])));
  if (kinds.length > 1 && !kinds.includes('event')) table.push(row('all', meter.figures()));
  return table.toString();
}

function row(name: string, figures: Figures): string[] {
  const { throughput, count, min, mean, p50, p90, p99, max, errors } = figures;
  const latencies = [min, mean, p50, p90, p99, figures['p99.9'], max];
  const failed = Object.values(errors).reduce((sum, of) => sum + of, 0);
  return [
    name,
    number(Math.round(throughput)),
    number(count),
    ...latencies.map((ms) => (ms === null ? '' : ms.toFixed(2))),
    number(failed),
  ];
}

/** In `watch` the puts only cause the events that are measured. */
function headKinds(meter: Meter): readonly Kind[] {
  return meter.kinds.includes('event') ? ['event'] : meter.kinds;
}

function plural(count: number, what: string): string {
  return `${number(count)} ${what}${count === 1 ? '' : 's'}`;
}
