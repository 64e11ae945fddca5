/** Metrics of the last hour: request rate, latency, disk usage and incidents. */
import { useSignal } from '@preact/signals';
import { useMemo } from 'preact/hooks';
import { callJson, isRefusal } from '../api/call.js';
import { sleep } from '../sleep.js';
import { members } from '../state/cluster.js';
import { Button } from '../ui/controls.js';
import { bytes, count, moment, shortTime } from '../ui/format.js';
import { setting, useUntilAborted } from '../ui/hooks.js';
import { whileVisible } from '../ui/page-visibility.js';
import { Help } from '../ui/text.js';
import { Chart } from './chart.js';
import { type PastProblem, pastProblems, told } from './incidents.js';
import { curvesOf, fullAt, type ReplicaHour } from './time-series.js';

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
    <section class="metrics" aria-label="The last hour">
      <h2>The last hour</h2>
      {missing.length > 0 && (
        <Help>
          No data from {missing.map(({ id }) => `replica ${id}`).join(' and ')}: the last 15 seconds of{' '}
          {missing.length === 1 ? 'its' : 'their'} requests may be missing from the charts.
        </Help>
      )}
      {curves.at.length === 0 ? (
        <Help>The charts appear after 15 seconds.</Help>
      ) : (
        <div class="charts">
          <Chart
            title="Requests per second"
            at={curves.at}
            curves={{ puts: curves.changes, gets: curves.reads, 'of which failed': curves.failed }}
            problems={faults}
            show={(value) => count(value < 10 ? Math.round(value * 10) / 10 : Math.round(value))}
          />
          <Chart
            title="Latency"
            at={curves.at}
            curves={{ p50: curves.p50, p99: curves.p99 }}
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
                : `; projected to be full on ${new Date(full).toLocaleDateString([], { dateStyle: 'medium' })}`}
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
      <h3>Past incidents</h3>
      <ol class="incidents">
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
