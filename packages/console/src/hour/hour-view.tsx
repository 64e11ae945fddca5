/** Metrics of the last hour: request rate, latency, disk usage and incidents. */
import { useSignal } from '@preact/signals';
import { useEffect, useMemo, useRef } from 'preact/hooks';
import UPlot from 'uplot';
import { callJson, isRefusal } from '../api/call.js';
import { Button, Help } from '../parts/basics.js';
import { bytes, clock, count, moment, shortTime } from '../parts/format.js';
import { setting, useUntilAborted } from '../parts/hooks.js';
import { theme } from '../parts/theme.js';
import { whileVisible } from '../parts/visible.js';
import { members, sleep } from '../state/cluster.js';
import { type Curve, curvesOf, fullAt, type ReplicaHour } from './hour.js';
import { type PastProblem, pastProblems, told } from './incidents.js';

const REFRESH_MS = 15_000;
const SHOWN = 8;

interface HourResponse {
  readonly replicas: readonly ReplicaHour[];
  readonly lostRows?: ReplicaHour['rows'];
}

export function LastHour() {
  const answer = useSignal<HourResponse | null>(null);
  useUntilAborted((stop) => {
    void whileVisible(stop, async (signal) => {
      while (!signal.aborted) {
        try {
          answer.value = await callJson<HourResponse>('/v1/hour', { signal });
        } catch (error) {
          // A replica of an older release does not record these metrics.
          if (isRefusal(error, 404)) return;
        }
        await sleep(REFRESH_MS);
      }
    });
  }, []);
  const { replicas: all = null, lostRows } = answer.value ?? {};
  const curves = useMemo(() => curvesOf(all ?? [], lostRows), [all]);
  const problems = useMemo(() => pastProblems(all ?? []), [all]);
  if (all === null) return null;
  const missing = members.value.filter(({ id }) => !all.some((replica) => replica.id === id));
  const faults = problems.filter(({ what }) => what !== 'started');
  return (
    <section class="hour" aria-label="The last hour">
      <h2>The last hour</h2>
      {missing.length > 0 && (
        <Help>
          Without {missing.map(({ id }) => `replica ${id}`).join(' and ')}: the last 15 seconds of what{' '}
          {missing.length === 1 ? 'it' : 'they'} answered may be missing here.
        </Help>
      )}
      {curves.at.length === 0 ? (
        <Help>The charts begin after 15 seconds.</Help>
      ) : (
        <div class="charts">
          <Chart
            title="Requests a second"
            at={curves.at}
            curves={{ puts: curves.changes, gets: curves.reads, 'of which failed': curves.failed }}
            problems={faults}
            show={(value) => count(value < 10 ? Math.round(value * 10) / 10 : Math.round(value))}
          />
          <Chart
            title="Time to the answer"
            at={curves.at}
            curves={{ 'half within': curves.p50, '99 % within': curves.p99 }}
            problems={faults}
            show={(ms) => (ms === 0 ? '0' : shortTime(ms))}
          />
        </div>
      )}
      <Disks all={all} />
      <PastIncidents all={problems} />
    </section>
  );
}

function Disks({ all }: { readonly all: readonly ReplicaHour[] }) {
  return (
    <ul class="disks" aria-label="Disks">
      {all.map((replica) => {
        const { id, disk } = replica;
        if (disk === null) return null;
        const used = disk.totalBytes - disk.freeBytes;
        const full = fullAt(replica, Date.now());
        return (
          <li key={id}>
            <span>Disk of replica {id}</span>
            <progress max={disk.totalBytes} value={used} aria-label={`Disk of replica ${id}`} />
            <span class="help">
              {Math.round((used / disk.totalBytes) * 100)} % full, {bytes(disk.freeBytes)} free
              {full === null
                ? ''
                : `; full on about ${new Date(full).toLocaleDateString([], { dateStyle: 'medium' })}`}
            </span>
          </li>
        );
      })}
    </ul>
  );
}

function PastIncidents({ all }: { readonly all: readonly PastProblem[] }) {
  const isWhole = useSignal(false);
  return (
    <>
      <h3>What went wrong before</h3>
      <ol class="past">
        {(isWhole.value ? all : all.slice(0, SHOWN)).map((problem) => (
          <li key={`${problem.what} ${problem.replica} ${problem.at}`}>
            <time dateTime={new Date(problem.at).toISOString()}>{moment(problem.at)}</time>
            <span>{told(problem)}</span>
          </li>
        ))}
      </ol>
      {all.length <= SHOWN || isWhole.value ? null : (
        <Button class="small" onClick={setting(isWhole, true)}>
          Show all {all.length}
        </Button>
      )}
    </>
  );
}

interface ChartProps {
  readonly title: string;
  readonly at: readonly number[];
  /** The data series, by name. */
  readonly curves: Readonly<Record<string, Curve>>;
  readonly problems: readonly PastProblem[];
  readonly show: (value: number) => string;
}

const HEIGHT = 150;
const INSTANT = ['no-leader', 'new-leader'];

/** A chart of the last hour, with elections as vertical lines and faults as shaded areas. */
function Chart({ title, at, curves, problems, show }: ChartProps) {
  const lines = Object.entries(curves);
  const place = useRef<HTMLDivElement>(null);
  const legend = useRef<HTMLParagraphElement>(null);
  const width = useSignal(0);
  /** The index of the sample under the pointer, or null for the latest. */
  const chosen = useSignal<number | null>(null);
  useEffect(() => {
    const observer = new ResizeObserver(([entry]) => {
      width.value = Math.floor(entry?.contentRect.width ?? 0);
    });
    if (place.current !== null) observer.observe(place.current);
    return () => observer.disconnect();
  }, []);
  useEffect(() => {
    if (place.current === null || legend.current === null || width.value === 0) return undefined;
    // A canvas cannot use the page's CSS colors directly.
    const colors = [...legend.current.querySelectorAll('i')].map((mark) => getComputedStyle(mark).color);
    const muted = getComputedStyle(legend.current).color;
    const fault = colors.at(-1) ?? muted;
    const chart = new UPlot(
      {
        width: width.value,
        height: HEIGHT,
        // Without padding on the right, the last label is clipped.
        padding: [null, 28, null, null],
        legend: { show: false },
        cursor: { y: false, points: { show: false } },
        series: [{}, ...lines.map((_, i) => ({ stroke: colors[i] ?? '', width: 1.5 }))],
        axes: [
          {
            stroke: muted,
            size: 28,
            space: 84,
            // The labels are whole minutes.
            incrs: [1, 2, 5, 10, 20].map((minutes) => minutes * 60),
            grid: { show: false },
            ticks: { show: false },
            values: (_, all) => all.map((s) => clock(s * 1_000).replace(/:\d\d(?=\D*$)/, '')),
          },
          {
            stroke: muted,
            size: 64,
            grid: { stroke: muted, width: 0.15 },
            ticks: { show: false },
            values: (_, all) => all.map(show),
          },
        ],
        scales: { y: { range: (_, __, max) => [0, Math.max(max, 1) * 1.1] } },
        hooks: {
          drawClear: [(chart) => drawProblems(chart, problems, fault)],
          setCursor: [
            ({ cursor }) => {
              chosen.value = cursor.idx ?? null;
            },
          ],
        },
      },
      [at.map((ms) => ms / 1_000), ...lines.map(([, values]) => [...values])],
      place.current,
    );
    return () => chart.destroy();
  }, [width.value, at, theme.value]);
  const index = chosen.value ?? at.length - 1;
  return (
    <figure aria-label={title}>
      <figcaption>
        <h3>{title}</h3>
        <p class="chart-legend" ref={legend}>
          {lines.map(([name, values], i) => (
            <span key={name}>
              <i class={`line-${i}`} /> {name} <b>{valueText(values[index], show)}</b>
            </span>
          ))}
          <span>
            <i class="fault" /> {chosen.value === null ? 'now' : clock(at[index] ?? 0)}
          </span>
        </p>
      </figcaption>
      <div class="chart" ref={place} aria-hidden="true" />
    </figure>
  );
}

function valueText(value: number | null | undefined, show: (value: number) => string): string {
  return typeof value === 'number' ? show(value) : '–';
}

function drawProblems(chart: UPlot, problems: readonly PastProblem[], color: string): void {
  const { ctx, bbox } = chart;
  const x = (ms: number): number =>
    Math.min(Math.max(chart.valToPos(ms / 1_000, 'x', true), bbox.left), bbox.left + bbox.width);
  ctx.save();
  ctx.fillStyle = color;
  for (const { what, at, until } of problems) {
    const isInstant = INSTANT.includes(what);
    const [from, to] = [x(at), x(until ?? Date.now())];
    if (to <= bbox.left) continue;
    ctx.globalAlpha = isInstant ? 0.8 : 0.14;
    ctx.fillRect(from, bbox.top, Math.max(isInstant ? 2 : 3, to - from), bbox.height);
  }
  ctx.restore();
}
