/**
 * The report of the `peers` benchmark, which compares kvd with other systems: its JSON shape, and its Markdown form.
 * Each table has one row per system, followed by rows such as `kvd / etcd` with the ratio of the two results.
 */
import { formatMachine, type Machine } from '../harness/machine.js';
import { formatNumber, markdownTable } from '../harness/table.js';
import type { Omission } from './comparison.js';
import type { PeersOptions } from './options.js';
import type { ResultTable, Sample, Summary } from './results.js';

export interface PeersReport {
  readonly options: PeersOptions;
  readonly machine: Machine;
  readonly systems: readonly {
    readonly name: string;
    readonly version: string | undefined;
    readonly client: string;
    /** Says which writes the system syncs to disk. */
    readonly synced: string;
    readonly members: number;
  }[];
  readonly skipped: readonly Omission[];
  readonly tables: readonly ResultTable[];
  readonly failures: readonly Omission[];
}

export function formatReport({ options, machine, systems, skipped, tables, failures }: PeersReport): string {
  return [
    formatMachine(machine),
    `Medians of ${options.rounds} rounds of ${options.seconds} s, after ${options.warmUp} s of warm-up.`,
    '',
    ...systems.map(
      ({ name, version, client, synced }) => `- ${name} ${version}, client ${client}; synced: ${synced}`,
    ),
    ...skipped.map(({ what, reason }) => `- skipped: ${what}: ${reason}`),
    ...failures.map(({ what, reason }) => `- failed: ${what}: ${reason}`),
    ...tables.flatMap((table) => ['', formatTable(table), ...errorLines(table)]),
  ].join('\n');
}

function formatTable({ title, columns }: ResultTable): string {
  const systems = [...new Set(columns.flatMap((column) => Object.keys(column.systems)))];
  const compared = systems.filter((system) => columns.some(({ ratios }) => system in ratios));
  return markdownTable(
    [title, ...columns.map(({ name }) => name)],
    [
      ...systems.map((system) => [system, ...columns.map((column) => formatSummary(column.systems[system]))]),
      ...compared.map((system) => [
        `kvd / ${system}`,
        ...columns.map(({ ratios }) => formatRatio(ratios[system])),
      ]),
    ],
  );
}

function formatSummary(summary: Summary | undefined): string {
  if (summary === undefined) return '';
  const failed = Object.values(summary.errors).reduce((total, count) => total + count, 0);
  const p99 = summary.p99Ms === undefined ? '' : `, p99 ${formatNumber(summary.p99Ms)} ms`;
  return `${formatNumber(summary.value)}${p99}${failed > 0 ? `, ${failed} failed` : ''}`;
}

function formatRatio(ratio: Sample | undefined): string {
  if (ratio === undefined) return '';
  const p99 = ratio.p99Ms === undefined ? '' : `, p99 ${ratio.p99Ms.toFixed(2)}x`;
  return `${ratio.value.toFixed(2)}x${p99}`;
}

function errorLines({ columns }: ResultTable): string[] {
  return columns.flatMap(({ name, systems }) =>
    Object.entries(systems).flatMap(([system, { errors }]) =>
      Object.entries(errors).map(([message, count]) => `${system}, ${name}: ${count} times ${message}`),
    ),
  );
}
