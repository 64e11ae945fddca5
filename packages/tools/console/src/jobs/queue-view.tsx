/** The page of one queue: its limits, its schedules (which add jobs repeatedly), and its jobs in one state. */
import { useSignal } from '@preact/signals';
import { type Bytes, escapeForDisplay } from '../api/bytes.js';
import { Command } from '../ui/command.js';
import { shellQuote } from '../ui/command-text.js';
import { Button } from '../ui/controls.js';
import { count, formatInterval } from '../ui/format.js';
import { usePolling } from '../ui/polling.js';
import { useSteadyRows } from '../ui/steady-rows.js';
import { EmptyState, ErrorMessage } from '../ui/text.js';
import {
  ActionButton,
  ActionMessage,
  checkAllRetried,
  type Actions,
  JobButtons,
  useActions,
} from './actions.js';
import { SearchForm } from './job-search.js';
import { JOB_LISTS, type JobListName, listJobs } from './jobs.js';
import {
  hrefOfQueue,
  JobLink,
  JobSummary,
  JobValues,
  JsonField,
  PageTitle,
  Time,
  WorkerCount,
} from './parts.js';
import { apiPath } from './paths.js';
import { QueueLimits } from './queue-limits.js';
import { type QueueDetails, readQueue, type Schedule } from './queues.js';

const JOBS_SHOWN = 50;

interface QueueProps {
  readonly queue: Bytes;
  readonly state: JobListName;
}

export function QueueView({ queue, state }: QueueProps) {
  const actions = useActions(queue);
  const { result, problem } = usePolling((signal) => readQueue(queue, signal), [actions.count]);
  const quotedName = shellQuote(escapeForDisplay(queue));
  const total = result?.counts[state] ?? 0;
  return (
    <>
      <PageTitle>
        Queue {escapeForDisplay(queue)}
        {result?.isPaused ? ', paused' : ''}
      </PageTitle>
      {result !== null && (
        <div>
          <WorkerCount queue={result} />
        </div>
      )}
      <SearchForm queue={queue} />
      {result !== null && <QueueLimits queue={result} actions={actions} />}
      <ul class="cards" aria-label="Schedules" hidden={!result?.schedules.length}>
        {result?.schedules.map((schedule) => (
          <ScheduleRow key={schedule.id} queue={result} schedule={schedule} actions={actions} />
        ))}
      </ul>
      <nav class="job-states" aria-label="Jobs by state">
        {JOB_LISTS.filter((each) => each !== 'canceled' || each === state || result?.counts.canceled).map(
          (each) => (
            <a key={each} href={hrefOfQueue(queue, each)} aria-current={each === state ? 'page' : undefined}>
              {each} <b>{result ? count(result.counts[each]) : '…'}</b>
            </a>
          ),
        )}
        {state === 'failed' && result !== null && (
          <ActionButton
            actions={actions}
            caption="Retry all"
            confirmation="All failed jobs that the page had counted will be retried. Those that were canceled only repeat their compensations."
            path={() => `${apiPath('queues', queue, 'retry')}?if_unchanged_since=${result.revision}`}
            check={checkAllRetried}
            isDisabled={total === 0}
          />
        )}
        <ActionButton
          actions={actions}
          caption={result?.isPaused ? 'Resume' : 'Pause'}
          confirmation={`The queue was ${result?.isPaused ? 'resumed' : 'paused'}.`}
          path={() => apiPath('queues', queue, result?.isPaused ? 'resume' : 'pause')}
          keepsFocus
        />
      </nav>
      <ActionMessage actions={actions} />
      {result === null && problem !== '' ? (
        <ErrorMessage text={problem} />
      ) : (
        <JobList
          key={state}
          queue={queue}
          state={state}
          total={total}
          actions={actions}
          queueProblem={problem}
        />
      )}
      <Command
        text={
          state === 'canceled'
            ? `kvctl queue failed ${quotedName} --canceled`
            : `kvctl queue list ${quotedName} --state ${state}`
        }
      />
    </>
  );
}

interface JobListProps extends QueueProps {
  readonly total: number;
  readonly actions: Actions;
  /** The error of the latest read of the queue. The list usually fails for the same reason, so only one is shown. */
  readonly queueProblem: string;
}

function JobList({ queue, state, total, actions, queueProblem }: JobListProps) {
  const limit = useSignal(JOBS_SHOWN);
  const { result: jobs, problem } = usePolling(
    (signal) => listJobs(queue, state, limit.value, signal),
    [limit.value, actions.count],
  );
  const { rows, listRef } = useSteadyRows(jobs ?? []);
  return (
    <>
      <ErrorMessage text={problem || queueProblem} />
      <ul class="cards" aria-label="Jobs" ref={listRef}>
        {rows.map(({ item: job, isGone }) => (
          <li key={job.id} class={isGone ? 'is-gone' : undefined}>
            <b>
              <JobLink job={job} />
            </b>
            <JobSummary job={job} />
            <JobButtons job={job} actions={actions} />
            <JobValues job={job} />
            {isGone && <p class="help gone-note">Job {escapeForDisplay(job.id)} has left this list.</p>}
          </li>
        ))}
      </ul>
      {jobs?.length === 0 && <EmptyState>No {state} jobs.</EmptyState>}
      {total > limit.value && (
        <Button onClick={() => (limit.value += JOBS_SHOWN)}>Show more of {count(total)}</Button>
      )}
    </>
  );
}

interface ScheduleRowProps {
  readonly queue: QueueDetails;
  readonly schedule: Schedule;
  readonly actions: Actions;
}

function ScheduleRow({ queue, schedule, actions }: ScheduleRowProps) {
  const { id, cron, timeZone, everyMs, nextMs, data } = schedule;
  const name = escapeForDisplay(id);
  return (
    <li>
      <b>Schedule {name}</b>
      <small class="help">
        {cron ? escapeForDisplay(`${cron} in ${timeZone}`) : `every ${formatInterval(everyMs)}`}, next run{' '}
        {nextMs ? <Time ms={nextMs} /> : 'not scheduled'}
      </small>
      <ActionButton
        actions={actions}
        caption="Delete"
        subject={`schedule ${name}`}
        confirmation={`The schedule ${name} was deleted.`}
        method="DELETE"
        path={() => `${apiPath('schedules', queue.name, id)}?if_unchanged_since=${queue.revision}`}
      />
      <JsonField name="data" json={data} />
    </li>
  );
}
