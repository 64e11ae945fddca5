/**
 * The job queue pages of kvd's web console. `Queues` is the overview panel, with a row for each queue. `QueueView` is
 * the page of one queue: its schedules (which add jobs repeatedly), its jobs in one state, and buttons to retry,
 * delete, pause and resume.
 */
import { useSignal } from '@preact/signals';
import { type Bytes, bytesOf, percentEncode, escapeForDisplay } from '../api/bytes.js';
import { call, errorMessageOf } from '../api/call.js';
import { Command } from '../ui/command.js';
import { EmptyState, ErrorMessage } from '../ui/text.js';
import { shellQuote } from '../ui/command-text.js';
import { count, formatDuration, formatDateTime } from '../ui/format.js';
import { hrefOf } from '../state/route.js';
import { Panel, usePolling } from './panel.js';
import { type QueueSummary, readQueue, type JobState, JOB_STATES } from './queue-counts.js';

const JOBS_SHOWN = 50;
/** How many characters of job data and errors are shown while collapsed. */
const COLLAPSED_LENGTH = 80;

interface JobInfo {
  readonly id: string;
  readonly data?: unknown;
  /** The number of attempts made so far. `attempts` is the maximum. */
  readonly attempt: number;
  readonly attempts?: number;
  readonly progress?: unknown;
  readonly result?: unknown;
  readonly error?: unknown;
  readonly addedMs?: number;
  /** When the job started or, for a delayed job, when it is due. */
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
async function readLinesLosslessly<T>(path: string, signal: AbortSignal): Promise<T[]> {
  const { rawJSON } = JSON as { readonly rawJSON?: (text: string) => unknown };
  // A JSON.parse reviver. `source` is the number's original text, which JSON.rawJSON keeps for JSON.stringify.
  const preserveNumbers = (_: string, value: unknown, { source = '' } = {}): unknown =>
    rawJSON && typeof value === 'number' && String(value) !== source ? rawJSON(source) : value;
  const lines = await (await call(path, { signal })).text();
  // Turns the lines into one JSON array: every newline but the last becomes a comma.
  return JSON.parse(`[${lines.replace(/\n(?=.)/g, ',')}]`, preserveNumbers);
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
            <b>{escapeForDisplay(name)}</b>
          </a>
          <span>
            {isPaused ? 'paused: ' : ''}
            {JOB_STATES.map((state) => `${count(counts[state] ?? 0)} ${state}`).join(', ')}
          </span>
        </li>
      ))}
    </Panel>
  );
}

export function QueueView({
  name,
  state: requestedState,
}: {
  readonly name: Bytes;
  readonly state: Bytes | undefined;
}) {
  const state = JOB_STATES.find((each) => each === requestedState) ?? 'waiting';
  const path = `/v1/queues/${percentEncode(name)}`;
  const limit = useSignal(JOBS_SHOWN);
  // Incremented after each button action, to make usePolling() read again at once.
  const actionCount = useSignal(0);
  const actionError = useSignal('');
  const { result, problem } = usePolling(
    async (signal) => {
      // The schedules arrive as a single line that holds an array.
      const [queue, jobs, [schedules = []]] = await Promise.all([
        readQueue(name, signal),
        readLinesLosslessly<JobInfo>(`${path}?state=${state}&limit=${limit.value}`, signal),
        readLinesLosslessly<Schedule[]>(`/v1/schedules/${percentEncode(name)}`, signal),
      ]);
      return { ...queue, jobs, schedules };
    },
    [limit.value, actionCount.value],
  );

  /**
   * A button that sends a request. Deletions cannot be undone, so they ask for confirmation first. `text` is the
   * caption, and `label` the longer text for screen readers and the confirmation.
   */
  const button = (text: string, label: string, method: 'POST' | 'DELETE', url: string) => {
    const send = async (): Promise<void> => {
      if (method === 'DELETE' && !confirm(`${label}?`)) return;
      actionError.value = await call(url, { method }).then(() => '', errorMessageOf);
      actionCount.value += 1;
    };
    return (
      <button type="button" aria-label={label} onClick={() => void send()}>
        {text}
      </button>
    );
  };
  const removeLabel = state === 'failed' || state === 'done' ? 'Drop' : 'Cancel';
  const total = result?.counts[state] ?? 0;
  return (
    <div class="queue">
      <h1>
        Queue {escapeForDisplay(name)}
        {result?.isPaused ? ', paused' : ''}
      </h1>
      <ul aria-label="Schedules" hidden={!result?.schedules.length}>
        {result?.schedules.map(({ id, cron, timeZone = 'UTC', everyMs = 0, nextMs, data }) => (
          <li key={id}>
            <b>Schedule {escapeForDisplay(bytesOf(id))}</b>
            <small class="help">
              {cron ? `${cron} in ${timeZone}` : `every ${formatDuration(everyMs)}`}, next run{' '}
              {nextMs ? formatDateTime(nextMs) : 'not scheduled'}
            </small>
            {button(
              'Delete',
              `Delete schedule ${id}`,
              'DELETE',
              `/v1/schedules/${percentEncode(name)}/${encodeURIComponent(id)}`,
            )}
            <JobField name="data" value={data} />
          </li>
        ))}
      </ul>
      <nav aria-label="Jobs by state">
        {JOB_STATES.map((each) => (
          <a key={each} href={hrefOfQueue(name, each)} aria-current={each === state ? 'page' : undefined}>
            {each} <b>{result ? count(result.counts[each] ?? 0) : '…'}</b>
          </a>
        ))}
        {state === 'failed' && total > 0 ? button('Retry all', 'Retry all', 'POST', `${path}/retry`) : null}
        {result?.isPaused
          ? button('Resume', 'Resume', 'POST', `${path}/resume`)
          : button('Pause', 'Pause', 'POST', `${path}/pause`)}
      </nav>
      <ErrorMessage text={actionError.value || problem} />
      {result?.jobs.length === 0 ? <EmptyState>No {state} jobs.</EmptyState> : null}
      <ul aria-label="Jobs">
        {result?.jobs.map((job) => {
          const url = `${path}/${encodeURIComponent(job.id)}`;
          const id = escapeForDisplay(bytesOf(job.id));
          return (
            <li key={job.id}>
              <b>{id}</b>
              <small class="help">{jobSummaryOf(job, state)}</small>
              {state === 'failed' ? button('Retry', `Retry ${id}`, 'POST', `${url}/retry`) : null}
              {button(removeLabel, `${removeLabel} ${id}`, 'DELETE', url)}
              <JobField name="data" value={job.data} />
              <JobField name="progress" value={job.progress} />
              <JobField name="result" value={job.result} />
              <JobField name="error" value={job.error} />
            </li>
          );
        })}
      </ul>
      {total > limit.value ? (
        <button type="button" onClick={() => (limit.value += JOBS_SHOWN)}>
          Show more of {count(total)}
        </button>
      ) : null}
      <Command text={`kvctl queue list ${shellQuote(escapeForDisplay(name))} --state ${state}`} />
    </div>
  );
}

/** Summarizes a job, for example `1 of 3 attempts, added 12:00:01, started 12:00:02` */
function jobSummaryOf({ attempt, attempts, addedMs, startMs, endMs }: JobInfo, state: JobState): string {
  const times = { added: addedMs, [state === 'delayed' ? 'starts' : 'started']: startMs, finished: endMs };
  const timestamps = Object.entries(times).map(([what, ms]) => (ms ? `, ${what} ${formatDateTime(ms)}` : ''));
  return `${attempt} of ${attempts} attempts${timestamps.join('')}`;
}

/** Shows one field of a job. Long values are collapsed to their beginning. */
function JobField({ name, value }: { readonly name: string; readonly value: unknown }) {
  if (value === undefined) return null;
  const textOf = (indent: number): string =>
    typeof value === 'string' ? value : JSON.stringify(value, null, indent);
  const start = textOf(0).split('\n', 1)[0]?.slice(0, COLLAPSED_LENGTH);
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
