/**
 * Job queue views: a summary row for each queue, and the detail page of one queue with its jobs by state and its
 * schedules.
 */
import { useSignal } from '@preact/signals';
import { type Bytes, bytesOf, encoded, shown } from '../api/bytes.js';
import { call, errorMessageOf } from '../api/call.js';
import { Command } from '../ui/command.js';
import { Empty, Problem } from '../ui/text.js';
import { shellWord } from '../ui/command-text.js';
import { count, duration, moment } from '../ui/format.js';
import { hrefOf } from '../state/route.js';
import { Panel, usePolling } from './panel.js';
import { type QueueSummary, readQueue, type JobState, STATES } from './queue-counts.js';

const JOBS_SHOWN = 50;
/** How many characters of job data and errors are shown while collapsed. */
const FOLDED_LENGTH = 80;

interface Job {
  readonly id: string;
  readonly data?: unknown;
  readonly attempt: number;
  readonly attempts?: number;
  readonly progress?: unknown;
  readonly result?: unknown;
  readonly error?: unknown;
  readonly addedMs?: number;
  readonly startMs?: number;
  readonly endMs?: number;
}

interface Schedule {
  readonly id: string;
  readonly cron?: string;
  readonly timeZone?: string;
  readonly everyMs?: number;
  readonly nextMs: number | null;
  readonly data: unknown;
}

/** Reads JSON lines. Numbers that JavaScript would round are preserved exactly, if the browser supports that. */
async function exactLines<T>(path: string, signal: AbortSignal): Promise<T[]> {
  const { rawJSON } = JSON as { readonly rawJSON?: (text: string) => unknown };
  const keep = (_: string, value: unknown, { source = '' } = {}): unknown =>
    rawJSON && typeof value === 'number' && String(value) !== source ? rawJSON(source) : value;
  const lines = await (await call(path, { signal })).text();
  return JSON.parse(`[${lines.replace(/\n(?=.)/g, ',')}]`, keep);
}

const hrefOfQueue = (queue: Bytes, state?: JobState): string => hrefOf('coordination', { queue, state });

export function Queues({ all }: { readonly all: readonly QueueSummary[] }) {
  return (
    <Panel
      title="Queues"
      help="Job queues. Each job is completed once, and retried if it fails."
      command="kvctl queue add NAME DATA"
    >
      {all.map(({ name, counts, isPaused }) => (
        <li key={name}>
          <a href={hrefOfQueue(name, counts['failed'] ? 'failed' : 'waiting')}>
            <b>{shown(name)}</b>
          </a>
          <span>
            {isPaused ? 'paused: ' : ''}
            {STATES.map((state) => `${count(counts[state] ?? 0)} ${state}`).join(', ')}
          </span>
        </li>
      ))}
    </Panel>
  );
}

export function QueueView({
  name,
  state: asked,
}: {
  readonly name: Bytes;
  readonly state: Bytes | undefined;
}) {
  const state = STATES.find((each) => each === asked) ?? 'waiting';
  const path = `/v1/queues/${encoded(name)}`;
  const most = useSignal(JOBS_SHOWN);
  const changes = useSignal(0);
  const refusal = useSignal('');
  const { now, problem } = usePolling(
    async (signal) => {
      const [queue, jobs, [schedules = []]] = await Promise.all([
        readQueue(name, signal),
        exactLines<Job>(`${path}?state=${state}&limit=${most.value}`, signal),
        exactLines<Schedule[]>(`/v1/schedules/${encoded(name)}`, signal),
      ]);
      return { ...queue, jobs, schedules };
    },
    [most.value, changes.value],
  );

  /** A button that sends a request. Deletions cannot be undone, so they ask for confirmation first. */
  const button = (text: string, label: string, method: 'POST' | 'DELETE', to: string) => {
    const send = async (): Promise<void> => {
      if (method === 'DELETE' && !confirm(`${label}?`)) return;
      refusal.value = await call(to, { method }).then(() => '', errorMessageOf);
      changes.value += 1;
    };
    return (
      <button type="button" aria-label={label} onClick={() => void send()}>
        {text}
      </button>
    );
  };
  const remove = state === 'failed' || state === 'done' ? 'Drop' : 'Cancel';
  const total = now?.counts[state] ?? 0;
  return (
    <div class="queue">
      <h1>
        Queue {shown(name)}
        {now?.isPaused ? ', paused' : ''}
      </h1>
      <ul aria-label="Schedules" hidden={!now?.schedules.length}>
        {now?.schedules.map(({ id, cron, timeZone = 'UTC', everyMs = 0, nextMs, data }) => (
          <li key={id}>
            <b>Schedule {shown(bytesOf(id))}</b>
            <small class="help">
              {cron ? `${cron} in ${timeZone}` : `every ${duration(everyMs)}`}, next run{' '}
              {nextMs ? moment(nextMs) : 'not scheduled'}
            </small>
            {button(
              'Delete',
              `Delete schedule ${id}`,
              'DELETE',
              `/v1/schedules/${encoded(name)}/${encodeURIComponent(id)}`,
            )}
            <Field name="data" value={data} />
          </li>
        ))}
      </ul>
      <nav aria-label="Jobs by state">
        {STATES.map((each) => (
          <a key={each} href={hrefOfQueue(name, each)} aria-current={each === state ? 'page' : undefined}>
            {each} <b>{now ? count(now.counts[each] ?? 0) : '…'}</b>
          </a>
        ))}
        {state === 'failed' && total > 0 ? button('Retry all', 'Retry all', 'POST', `${path}/retry`) : null}
        {now?.isPaused
          ? button('Resume', 'Resume', 'POST', `${path}/resume`)
          : button('Pause', 'Pause', 'POST', `${path}/pause`)}
      </nav>
      <Problem text={refusal.value || problem} />
      {now?.jobs.length === 0 ? <Empty>No {state} jobs.</Empty> : null}
      <ul aria-label="Jobs">
        {now?.jobs.map((job) => {
          const to = `${path}/${encodeURIComponent(job.id)}`;
          const id = shown(bytesOf(job.id));
          return (
            <li key={job.id}>
              <b>{id}</b>
              <small class="help">{jobSummaryOf(job, state)}</small>
              {state === 'failed' ? button('Retry', `Retry ${id}`, 'POST', `${to}/retry`) : null}
              {button(remove, `${remove} ${id}`, 'DELETE', to)}
              <Field name="data" value={job.data} />
              <Field name="progress" value={job.progress} />
              <Field name="result" value={job.result} />
              <Field name="error" value={job.error} />
            </li>
          );
        })}
      </ul>
      {total > most.value ? (
        <button type="button" onClick={() => (most.value += JOBS_SHOWN)}>
          Show more of {count(total)}
        </button>
      ) : null}
      <Command text={`kvctl queue list ${shellWord(shown(name))} --state ${state}`} />
    </div>
  );
}

/** `1 of 3 attempts, added 12:00:01, started 12:00:02` */
function jobSummaryOf({ attempt, attempts, addedMs, startMs, endMs }: Job, state: JobState): string {
  const times = { added: addedMs, [state === 'delayed' ? 'starts' : 'started']: startMs, finished: endMs };
  const timestamps = Object.entries(times).map(([what, ms]) => (ms ? `, ${what} ${moment(ms)}` : ''));
  return `${attempt} of ${attempts} attempts${timestamps.join('')}`;
}

/** Shows one field of a job. Long values are collapsed to their beginning. */
function Field({ name, value }: { readonly name: string; readonly value: unknown }) {
  if (value === undefined) return null;
  const textOf = (indent: number): string =>
    typeof value === 'string' ? value : JSON.stringify(value, null, indent);
  const start = textOf(0).split('\n', 1)[0]?.slice(0, FOLDED_LENGTH);
  return (
    <div class={`job-${name}`}>
      <small class="help">{name}</small>
      {start === textOf(0) ? (
        <code>{start}</code>
      ) : (
        <details>
          <summary>
            <code>{start}…</code>
          </summary>
          <pre>{textOf(2)}</pre>
        </details>
      )}
    </div>
  );
}
