/**
 * Collects the results of the `peers` benchmark, which compares kvd with other systems. A sample is one measurement,
 * labeled with its cell in the report: a table ("Puts per second"), a column ("64" in flight) and a system ("etcd"),
 * which is the row. This file computes the median of each cell, and the ratio of kvd to each other system.
 */
import { median } from '../harness/statistics.js';

/** The system that the others are compared with. */
const BASELINE = 'kvd';

export interface Sample {
  /** The quantity that the table shows. */
  readonly value: number;
  readonly p99Ms?: number;
  /** The number of failed operations, by error message. */
  readonly errors?: Readonly<Record<string, number>>;
}

interface LabeledSample extends Sample {
  readonly table: string;
  readonly column: string;
  readonly system: string;
}

/** The medians of the samples, and the sums of their errors. */
export interface Summary extends Sample {
  readonly errors: Readonly<Record<string, number>>;
  readonly samples: readonly Sample[];
}

interface ResultColumn {
  readonly name: string;
  readonly systems: Readonly<Record<string, Summary>>;
  /** kvd's result divided by that of each other system. */
  readonly ratios: Readonly<Record<string, Sample>>;
}

export interface ResultTable {
  readonly title: string;
  readonly columns: readonly ResultColumn[];
}

export class Results {
  private readonly samples: LabeledSample[] = [];

  /** Any further properties of the sample appear in the JSON output. */
  record(sample: LabeledSample): void {
    this.samples.push(sample);
  }

  tables(): ResultTable[] {
    return groupBy(this.samples, 'table').map(([title, ofTable]) => ({
      title,
      columns: groupBy(ofTable, 'column').map(([name, ofColumn]) => columnOf(name, ofColumn)),
    }));
  }
}

function columnOf(name: string, samples: readonly LabeledSample[]): ResultColumn {
  const systems: Record<string, Summary> = {};
  for (const [system, ofSystem] of groupBy(samples, 'system')) systems[system] = summarize(ofSystem);
  const baseline = systems[BASELINE];
  const ratios: Record<string, Sample> = {};
  for (const [system, other] of Object.entries(systems)) {
    // Rows such as 'kvd (wrk)' are kvd itself under another load generator, so they get no ratio.
    if (baseline !== undefined && !system.startsWith(BASELINE)) ratios[system] = ratioOf(baseline, other);
  }
  return { name, systems, ratios };
}

function summarize(samples: readonly LabeledSample[]): Summary {
  const p99s = samples.flatMap(({ p99Ms }) => p99Ms ?? []);
  const errors: Record<string, number> = {};
  for (const sample of samples) {
    for (const [message, count] of Object.entries(sample.errors ?? {}))
      errors[message] = (errors[message] ?? 0) + count;
  }
  return {
    value: median(samples.map(({ value }) => value)),
    ...(p99s.length > 0 && { p99Ms: median(p99s) }),
    errors,
    samples: samples.map(({ table: _table, column: _column, system: _system, ...sample }) => sample),
  };
}

function ratioOf(baseline: Sample, other: Sample): Sample {
  const value = baseline.value / other.value;
  if (baseline.p99Ms === undefined || other.p99Ms === undefined) return { value };
  return { value, p99Ms: baseline.p99Ms / other.p99Ms };
}

function groupBy(
  samples: readonly LabeledSample[],
  label: 'table' | 'column' | 'system',
): [string, LabeledSample[]][] {
  return [...Map.groupBy(samples, (sample) => sample[label])];
}
