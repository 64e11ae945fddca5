/**
 * The "last hour" section of the console's Cluster view: charts of request rate and latency, disk usage, and a list of
 * incidents such as elections and unreachable replicas. It polls `GET /v1/hour`, which returns the metrics that each
 * replica has recorded.
 */
import { useSignal } from '@preact/signals';
import { useMemo } from 'preact/hooks';
import { callJson } from '../api/call.js';
import { sleep } from '../sleep.js';
import { members } from '../state/cluster.js';
import { Button } from '../ui/controls.js';
import { formatBytes, count, formatDateTime, formatLatency } from '../ui/format.js';
import { setterOf, useAbortableEffect } from '../ui/hooks.js';
import { whileVisible } from '../ui/page-visibility.js';
import { HelpText } from '../ui/text.js';
import { Chart } from './chart.js';
import { type Incident, mergeIncidents, describeIncident } from './incidents.js';
import { requestSeriesOf, forecastDiskFullAt, type ReplicaMetrics } from './time-series.js';

const REFRESH_MS = 15_000;
const INCIDENTS_SHOWN = 8;

interface HourResponse {
  readonly replicas: readonly ReplicaMetrics[];
  /** Request samples that replicas lost by crashing or restarting, from the copies that their peers kept. */
  readonly lostRows?: ReplicaMetrics['rows'];
}

export function MetricsView() {
  const response = useSignal<HourResponse | null>(null);
  useAbortableEffect((stop) => {
    void whileVisible(stop, async (signal) => {
      while (!signal.aborted) {
        try {
          response.value = await callJson<HourResponse>('/v1/hour', { signal });
        } catch {
          // The next refresh tries again.
        }
        await sleep(REFRESH_MS);
      }
    });
  }, []);
  const { replicas: all = null, lostRows } = response.value ?? {};
  const series = useMemo(() => requestSeriesOf(all ?? [], lostRows), [all]);
  const incidents = useMemo(() => mergeIncidents(all ?? []), [all]);
  if (all === null) return null;
  const missing = members.value.filter(({ id }) => !all.some((replica) => replica.id === id));
  // The start of a replica is listed as an incident, but is not marked in the charts.
  const faults = incidents.filter(({ what }) => what !== 'started');
  return (
    <section class="metrics" aria-label="The last hour">
      <h2>The last hour</h2>
      {missing.length > 0 && (
        <HelpText>
          No data from {missing.map(({ id }) => `replica ${id}`).join(' and ')}: the last 15 seconds of{' '}
          {missing.length === 1 ? 'its' : 'their'} requests may be missing from the charts.
        </HelpText>
      )}
      {series.at.length === 0 ? (
        <HelpText>The charts appear after 15 seconds.</HelpText>
      ) : (
        <div class="charts">
          <Chart
            title="Requests per second"
            timesMs={series.at}
            series={{ puts: series.changes, gets: series.reads, 'of which failed': series.failed }}
            incidents={faults}
            format={(value) => count(value < 10 ? Math.round(value * 10) / 10 : Math.round(value))}
          />
          <Chart
            title="Latency"
            timesMs={series.at}
            series={{ p50: series.p50, p99: series.p99 }}
            incidents={faults}
            format={(ms) => (ms === 0 ? '0' : formatLatency(ms))}
          />
        </div>
      )}
      <Disks all={all} />
      <PastIncidents all={incidents} />
    </section>
  );
}

function Disks({ all }: { readonly all: readonly ReplicaMetrics[] }) {
  return (
    <ul class="disks" aria-label="Disks">
      {all.map((replica) => {
        const { id, disk } = replica;
        if (disk === null) return null;
        const used = disk.totalBytes - disk.freeBytes;
        const fullAtMs = forecastDiskFullAt(replica, Date.now());
        return (
          <li key={id}>
            <span>Disk of replica {id}</span>
            <progress max={disk.totalBytes} value={used} aria-label={`Disk of replica ${id}`} />
            <span class="help">
              {Math.round((used / disk.totalBytes) * 100)} % full, {formatBytes(disk.freeBytes)} free
              {fullAtMs === null
                ? ''
                : `; projected to be full on ${new Date(fullAtMs).toLocaleDateString([], { dateStyle: 'medium' })}`}
            </span>
          </li>
        );
      })}
    </ul>
  );
}

function PastIncidents({ all }: { readonly all: readonly Incident[] }) {
  const isExpanded = useSignal(false);
  return (
    <>
      <h3>Past incidents</h3>
      <ol class="incidents">
        {(isExpanded.value ? all : all.slice(0, INCIDENTS_SHOWN)).map((problem) => (
          <li key={`${problem.what} ${problem.replica} ${problem.at}`}>
            <time dateTime={new Date(problem.at).toISOString()}>{formatDateTime(problem.at)}</time>
            <span>{describeIncident(problem)}</span>
          </li>
        ))}
      </ol>
      {all.length <= INCIDENTS_SHOWN || isExpanded.value ? null : (
        <Button class="small" onClick={setterOf(isExpanded, true)}>
          Show all {all.length}
        </Button>
      )}
    </>
  );
}
