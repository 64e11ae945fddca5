/** A time series chart, drawn with uPlot. */
import { useSignal } from '@preact/signals';
import { useEffect, useRef } from 'preact/hooks';
import UPlot from 'uplot';
import { clock } from '../ui/format.js';
import { theme } from '../ui/theme.js';
import type { PastProblem } from './incidents.js';
import type { Curve } from './time-series.js';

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
export function Chart({ title, at, curves, problems, show }: ChartProps) {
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
