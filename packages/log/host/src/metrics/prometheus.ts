/**
 * Metrics in the Prometheus text format. There is no registry: a page is a list of metrics, which are read when it is
 * rendered. So any number of replicas can run in one process, beside an application's own metrics.
 */

type Labels = Readonly<Record<string, string>>;

export interface MetricDescription {
  readonly name: string;
  /** `counter`, `gauge` or `histogram`. */
  readonly type: string;
  readonly labelNames: readonly string[];
  readonly help: string;
}

/** `Input` is what all metrics of a page are read from. */
export interface Metric<Input = unknown> extends MetricDescription {
  samples(input: Input): readonly Sample[];
}

export interface Sample {
  readonly name: string;
  readonly labels: Labels;
  /** The labels that tell the series of a histogram apart. They are written last. */
  readonly seriesLabels?: Labels;
  readonly value: number;
}

/**
 * What a metric's `read` function returns: a value, or one level of nested objects for each label. With the labels
 * `peer direction`, `{ 2: { in: 5 } }` becomes `{peer="2",direction="in"} 5`. Undefined counts as 0.
 */
export type Reading = number | boolean | undefined | { readonly [label: string]: Reading };

/**
 * A counter or a gauge. `nameAndLabels` is the metric name followed by its label names, separated by spaces. It is a
 * counter if its name ends with `_total`.
 */
export type MetricDefinition<Input> = readonly [
  nameAndLabels: string,
  help: string,
  read: (input: Input) => Reading,
];

export function defineMetrics<Input>(definitions: readonly MetricDefinition<Input>[]): Metric<Input>[] {
  return definitions.map(([nameAndLabels, help, read]) => {
    const [name = '', ...labelNames] = nameAndLabels.split(' ');
    const flatten = (reading: Reading, labels: Labels, depth: number): Sample[] =>
      typeof reading === 'object'
        ? Object.entries(reading).flatMap(([label, each]) =>
            flatten(each, { ...labels, [labelNames[depth] ?? '']: label }, depth + 1),
          )
        : [{ name, labels, value: Number(reading ?? 0) }];
    const type = name.endsWith('_total') ? 'counter' : 'gauge';
    return { name, type, labelNames, help, samples: (input) => flatten(read(input), {}, 0) };
  });
}

/** A reading with one label, which has these values. */
export function byName<Name extends string>(names: readonly Name[], read: (name: Name) => Reading): Reading {
  return Object.fromEntries(names.map((name) => [name, read(name)]));
}

/** One series of durations. Observing allocates nothing. */
export class Histogram implements Metric {
  readonly type = 'histogram';
  readonly labelNames = [];
  /** The count of each bucket, not cumulative. The last one counts what is above the last bound. */
  readonly counts: Float64Array;
  #sumSeconds = 0;

  constructor(
    readonly name: string,
    readonly help: string,
    private readonly boundsSeconds: readonly number[],
  ) {
    this.counts = new Float64Array(boundsSeconds.length + 1);
  }

  observe(seconds: number): void {
    const { boundsSeconds, counts } = this;
    let bucket = 0;
    while (bucket < boundsSeconds.length && seconds > (boundsSeconds[bucket] ?? 0)) bucket += 1;
    counts[bucket] = (counts[bucket] ?? 0) + 1;
    this.#sumSeconds += seconds;
  }

  samples(): Sample[] {
    const { name } = this;
    let total = 0;
    const buckets = [...this.counts].map((count, i) => {
      total += count;
      return {
        name: `${name}_bucket`,
        labels: { le: String(this.boundsSeconds[i] ?? '+Inf') },
        value: total,
      };
    });
    return [
      ...buckets,
      { name: `${name}_sum`, labels: {}, value: this.#sumSeconds },
      { name: `${name}_count`, labels: {}, value: total },
    ];
  }
}

/** Every sample also gets `pageLabels`. */
export function renderMetrics<Input>(
  metrics: readonly Metric<Input>[],
  input: Input,
  pageLabels: Labels = {},
): string {
  const lineOf = ({ name, labels, seriesLabels, value }: Sample): string =>
    `${name}${formatLabels({ ...labels, ...pageLabels, ...seriesLabels })} ${formatValue(value)}\n`;
  return metrics
    .map((metric) => {
      const { name, help, type } = metric;
      return `# HELP ${name} ${escape(help)}\n# TYPE ${name} ${type}\n${metric.samples(input).map(lineOf).join('')}`;
    })
    .join('\n');
}

function formatLabels(labels: Labels): string {
  const pairs = Object.entries(labels).map(
    ([name, value]) => `${name}="${escape(value).replaceAll('"', '\\"')}"`,
  );
  return pairs.length === 0 ? '' : `{${pairs.join()}}`;
}

function escape(text: string): string {
  return text.replaceAll('\\', '\\\\').replaceAll('\n', '\\n');
}

function formatValue(value: number): string {
  // Every release has spelled it so. Prometheus ignores the case.
  if (Number.isNaN(value)) return 'Nan';
  if (Number.isFinite(value)) return String(value);
  return value > 0 ? '+Inf' : '-Inf';
}
