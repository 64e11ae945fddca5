/**
 * A time series chart for the console's metrics, drawn with uPlot. Incidents, such as an election or an unreachable
 * replica, are drawn behind the lines.
 */
import { useSignal } from '@preact/signals';
import { useEffect, useRef } from 'preact/hooks';
import UPlot from 'uplot';
import { formatTime } from '../ui/format.js';
import { theme } from '../ui/theme.js';
import type { Incident } from './incidents.js';
import type { TimeSeries } from './time-series.js';

interface ChartProps {
  readonly title: string;
  readonly timesMs: readonly number[];
  /** The data series, by name. */
  readonly series: Readonly<Record<string, TimeSeries>>;
  readonly incidents: readonly Incident[];
  readonly format: (value: number) => string;
}

const HEIGHT = 150;
/** The kinds of incident that mark an election. They are usually brief, so they are drawn in a stronger color. */
const INSTANT_INCIDENTS = ['no-leader', 'new-leader'];

/** A chart of the last hour, with elections as vertical lines and faults as shaded areas. */
export function Chart({ title, timesMs, series, incidents, format }: ChartProps) {
  const lines = Object.entries(series);
  const container = useRef<HTMLDivElement>(null);
  const legend = useRef<HTMLParagraphElement>(null);
  const width = useSignal(0);
  /** The index of the sample under the pointer, or null for the latest. */
  const hoveredIndex = useSignal<number | null>(null);
  useEffect(() => {
    const observer = new ResizeObserver(([entry]) => {
      width.value = Math.floor(entry?.contentRect.width ?? 0);
    });
    if (container.current !== null) observer.observe(container.current);
    return () => observer.disconnect();
  }, []);
  useEffect(() => {
    if (container.current === null || legend.current === null || width.value === 0) return undefined;
    // A canvas cannot use CSS classes, so read the colors from the legend's `<i>` marks: one for each line, and a last
    // one for faults.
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
            // Ticks fall on whole minutes (uPlot counts in seconds), so `values` strips the seconds from the labels.
            incrs: [1, 2, 5, 10, 20].map((minutes) => minutes * 60),
            grid: { show: false },
            ticks: { show: false },
            values: (_, all) => all.map((s) => formatTime(s * 1_000).replace(/:\d\d(?=\D*$)/, '')),
          },
          {
            stroke: muted,
            size: 64,
            grid: { stroke: muted, width: 0.15 },
            ticks: { show: false },
            values: (_, all) => all.map(format),
          },
        ],
        scales: { y: { range: (_, __, max) => [0, Math.max(max, 1) * 1.1] } },
        hooks: {
          drawClear: [(chart) => drawIncidents(chart, incidents, fault)],
          setCursor: [
            ({ cursor }) => {
              hoveredIndex.value = cursor.idx ?? null;
            },
          ],
        },
      },
      [timesMs.map((ms) => ms / 1_000), ...lines.map(([, values]) => [...values])],
      container.current,
    );
    return () => chart.destroy();
  }, [width.value, timesMs, theme.value]);
  const index = hoveredIndex.value ?? timesMs.length - 1;
  return (
    <figure aria-label={title}>
      <figcaption>
        <h3>{title}</h3>
        <p class="chart-legend" ref={legend}>
          {lines.map(([name, values], i) => (
            <span key={name}>
              <i class={`line-${i}`} /> {name} <b>{valueText(values[index], format)}</b>
            </span>
          ))}
          <span>
            <i class="fault" /> {hoveredIndex.value === null ? 'now' : formatTime(timesMs[index] ?? 0)}
          </span>
        </p>
      </figcaption>
      <div class="chart" ref={container} aria-hidden="true" />
    </figure>
  );
}

function valueText(value: number | null | undefined, format: (value: number) => string): string {
  return typeof value === 'number' ? format(value) : '–';
}

function drawIncidents(chart: UPlot, incidents: readonly Incident[], color: string): void {
  const { ctx, bbox } = chart;
  // The canvas position of a time, clamped to the plot area.
  const x = (ms: number): number =>
    Math.min(Math.max(chart.valToPos(ms / 1_000, 'x', true), bbox.left), bbox.left + bbox.width);
  ctx.save();
  ctx.fillStyle = color;
  for (const { what, at, until } of incidents) {
    const isInstant = INSTANT_INCIDENTS.includes(what);
    // `until` is null while the incident is ongoing.
    const [from, to] = [x(at), x(until ?? Date.now())];
    if (to <= bbox.left) continue;
    ctx.globalAlpha = isInstant ? 0.8 : 0.14;
    ctx.fillRect(from, bbox.top, Math.max(isInstant ? 2 : 3, to - from), bbox.height);
  }
  ctx.restore();
}
