/** The small components that the pages of the Jobs view share: titles, links, times and JSON values. */
import { useSignal } from '@preact/signals';
import { useEffect, useRef } from 'preact/hooks';
import { type Bytes, escapeForDisplay } from '../api/bytes.js';
import { prettyPrint } from '../data/json-text.js';
import { hasNavigated, hrefOf } from '../state/route.js';
import { formatZonedDateTime, plural } from '../ui/format.js';
import { type ChildrenProps, HelpText, Preformatted } from '../ui/text.js';
import { useFailedStep } from './failed-step.js';
import type { Job, JobListName } from './jobs.js';
import type { JobRef } from './paths.js';
import type { QueueSummary } from './queues.js';

/** How many characters of a value are shown while it is collapsed, and while it is expanded. */
const COLLAPSED_LENGTH = 80;
const EXPANDED_LENGTH = 100_000;

export function hrefOfQueue(queue: Bytes, state?: JobListName): string {
  return hrefOf('jobs', { queue, state });
}

/**
 * The heading of a page below the list of queues, with links to the pages above it. It takes the keyboard focus, which
 * would otherwise be lost with the link that led here.
 */
export function PageTitle({ queue, children }: { readonly queue?: Bytes | undefined } & ChildrenProps) {
  const heading = useRef<HTMLHeadingElement>(null);
  useEffect(() => {
    if (hasNavigated.peek()) heading.current?.focus();
  }, []);
  return (
    <div>
      <nav aria-label="Breadcrumbs">
        <a href={hrefOf('jobs')}>All queues</a>
        {queue !== undefined && <a href={hrefOfQueue(queue)}>{escapeForDisplay(queue)}</a>}
      </nav>
      <h1 ref={heading} tabIndex={-1}>
        {children}
      </h1>
    </div>
  );
}

export function JobLink({ job, withQueue = false }: { readonly job: JobRef; readonly withQueue?: boolean }) {
  return (
    <span>
      <a href={hrefOf('jobs', { queue: job.queue, job: job.id })}>{escapeForDisplay(job.id)}</a>
      {withQueue && ` in ${escapeForDisplay(job.queue)}`}
    </span>
  );
}

/** A time in the browser's time zone, which it names. Its tooltip has the time in UTC. */
export function Time({ ms }: { readonly ms: number }) {
  const at = new Date(ms);
  if (Number.isNaN(at.getTime())) return <>{ms} ms after 1970</>;
  return (
    <time dateTime={at.toISOString()} title={at.toISOString()}>
      {formatZonedDateTime(at)}
    </time>
  );
}

/** It is a warning if jobs are waiting for a queue that has no workers. */
export function WorkerCount({ queue: { workers, counts } }: { readonly queue: QueueSummary }) {
  return (
    <span class={workers === 0 && counts.waiting > 0 ? 'badge warning' : 'badge help'}>
      {plural(workers, 'worker')}
    </span>
  );
}

function cancellationText({ state, isCanceled }: Job): string {
  if (state === 'failed') return isCanceled ? 'canceled' : 'cancellation incomplete';
  return state === 'done' ? 'canceled too late' : 'canceling';
}

/** The group, the attempts and the times of a job. */
export function JobSummary({ job }: { readonly job: Job }) {
  const { state, group, attempt, attempts, addedMs, startMs, endMs } = job;
  const isDue = state === 'waiting' || state === 'delayed' || state === 'suspended';
  const times = { added: addedMs, [isDue ? 'due' : 'started']: startMs, finished: endMs };
  const failedStep = useFailedStep(job);
  return (
    <small class="help">
      {job.isCancelRequested && (
        <>
          <span class="badge warning">{cancellationText(job)}</span>{' '}
        </>
      )}
      {job.postponed !== undefined && (
        <>
          <span class="badge warning">postponed</span>{' '}
        </>
      )}
      {group !== undefined && `group ${escapeForDisplay(group)}, `}
      {failedStep !== undefined &&
        `step ${escapeForDisplay(failedStep.name)} failed after ${plural(failedStep.attempt ?? 1, 'attempt')}; job: `}
      {attempts === undefined ? plural(attempt, 'attempt') : `${attempt} of ${attempts} attempts`}
      {Object.entries(times).map(([label, ms]) =>
        ms ? (
          <span key={label}>
            , {label} <Time ms={ms} />
          </span>
        ) : null,
      )}
    </small>
  );
}

export function JobValues({ job }: { readonly job: Job }) {
  return (
    <>
      <JsonField name="data" json={job.data} />
      <JsonField name="progress" json={job.progress} />
      <JsonField name="result" json={job.result} />
      <JsonField name="resultError" json={job.resultError} />
      <JsonField name={job.isCanceled ? 'reason' : 'error'} json={job.error} />
      <JsonField name="postponed" json={job.postponed} />
    </>
  );
}

/** Shows a labeled JSON value. A long value is collapsed, and is formatted only when it is expanded. */
export function JsonField({ name, json }: { readonly name: string; readonly json: string | undefined }) {
  const isExpanded = useSignal(false);
  if (json === undefined) return null;
  const isString = json.startsWith('"');
  const text: string = isString ? JSON.parse(json) : json;
  const start = text.slice(0, COLLAPSED_LENGTH).split('\n', 1)[0];
  return (
    <div class={`job-field job-${name}`}>
      <small class="help">{name}</small>
      {start === text ? (
        <code>{text}</code>
      ) : (
        <details onToggle={(event) => (isExpanded.value = event.currentTarget.open)}>
          <summary>
            <code>{start}…</code>
          </summary>
          {isExpanded.value && <ExpandedValue text={text} isJson={!isString} />}
        </details>
      )}
    </div>
  );
}

function ExpandedValue({ text, isJson }: { readonly text: string; readonly isJson: boolean }) {
  const omitted = text.length - EXPANDED_LENGTH;
  const formatted = isJson && omitted <= 0 ? prettyPrint(text) : null;
  return (
    <>
      <Preformatted>{formatted ?? text.slice(0, EXPANDED_LENGTH)}</Preformatted>
      {omitted > 0 && <HelpText>Not shown: {plural(omitted, 'more character')}.</HelpText>}
    </>
  );
}
