/** The page of one job: its state and values, its parent, its timeline, and its signals. */
import { useSignal } from '@preact/signals';
import { useMemo } from 'preact/hooks';
import { escapeForDisplay } from '../api/bytes.js';
import { Command } from '../ui/command.js';
import { shellQuote } from '../ui/command-text.js';
import { usePolling } from '../ui/polling.js';
import { EmptyState, ErrorMessage, HelpText } from '../ui/text.js';
import { ActionMessage, JobButtons, useActions } from './actions.js';
import { hasCompleted } from './deleted-job.js';
import { findJobs, type Job, readJob, readOriginalParent } from './jobs.js';
import { JobLink, JobSummary, JobValues, PageTitle } from './parts.js';
import type { JobRef } from './paths.js';
import { RetryForm } from './retry-form.js';
import { SignalForm } from './signal-form.js';
import { type LatestEntries, type Timeline, TimelineReader } from './timeline.js';
import { EntryList } from './timeline-view.js';

const ENTRIES_SHOWN = 50;

interface JobDetails extends Timeline {
  readonly job: Job;
}

export function JobView({ queue, id }: JobRef) {
  const actions = useActions(queue);
  const limit = useSignal(ENTRIES_SHOWN);
  const timeline = useMemo(() => new TimelineReader({ queue, id }), []);
  const { result, problem } = usePolling(
    (signal) => readDetails({ queue, id }, timeline, limit.value, signal),
    [limit.value, actions.count],
  );
  const details = typeof result === 'string' ? null : result;
  const state = details?.job.isCanceled ? 'canceled' : details?.job.state;
  const showMore = (): void => {
    limit.value += ENTRIES_SHOWN;
  };
  return (
    <>
      <PageTitle queue={queue}>Job {escapeForDisplay(id)}</PageTitle>
      <ActionMessage actions={actions} />
      <ErrorMessage text={problem} />
      {result === null && problem === '' && <HelpText>Loading…</HelpText>}
      {result === 'completed' && (
        <EmptyState>This job has completed. It is no longer retained, so it has no details.</EmptyState>
      )}
      {result === 'not-found' && (
        <EmptyState>
          This job does not exist. A job is deleted when it is canceled, and when it is done and no longer
          retained.
        </EmptyState>
      )}
      {details !== null && (
        <>
          <section class="card" aria-label="Summary">
            <b class={`job-state has-${state}`}>{state}</b>
            <JobSummary job={details.job} />
            <JobButtons job={details.job} actions={actions} />
            {details.job.parent !== undefined && (
              <div class="job-field">
                <small class="help">parent</small>
                <JobLink job={details.job.parent} withQueue />
              </div>
            )}
            <JobValues job={details.job} />
          </section>
          <EntryList
            title="Timeline"
            emptyText="This job has no stored steps and no waits."
            list={eventsAndPendingWaits(details, limit.value)}
            onShowMore={showMore}
          />
          {actions.isAllowed && details.job.state === 'failed' && details.events.total > 0 && (
            <RetryForm
              job={details.job}
              events={details.events.entries.filter((entry) => entry.kind === 'call')}
              actions={actions}
            />
          )}
          <EntryList
            title="Signals not yet received"
            emptyText="None."
            list={details.signals}
            onShowMore={showMore}
          />
          {actions.isAllowed && details.job.state !== 'done' && (
            <SignalForm job={details.job} pendingWaits={details.job.pendingWaits} actions={actions} />
          )}
        </>
      )}
      <Command
        text={`kvctl queue show ${shellQuote(escapeForDisplay(queue))} ${shellQuote(escapeForDisplay(id))}`}
      />
    </>
  );
}

function eventsAndPendingWaits({ events, job }: JobDetails, limit: number): LatestEntries {
  return {
    entries: [...events.entries, ...job.pendingWaits].slice(-limit),
    total: events.total + job.pendingWaits.length,
    problem: events.problem,
  };
}

async function readDetails(
  ref: JobRef,
  timeline: TimelineReader,
  limit: number,
  signal: AbortSignal,
): Promise<JobDetails | 'completed' | 'not-found'> {
  const whyAbsent = async () => ((await hasCompleted(ref, signal)) ? 'completed' : 'not-found');
  const [found] = await findJobs(ref.queue, ref.id, 1, signal);
  if (found?.id !== ref.id) return whyAbsent();
  const [job, entries] = await Promise.all([readJob(found, signal), timeline.read(limit, signal)]);
  if (job === null) return whyAbsent();
  const hasEnded = job.state === 'done' || job.state === 'failed';
  const parent =
    job.parent ?? (hasEnded ? await readOriginalParent(ref, found.addedRevision, signal) : undefined);
  return { ...entries, job: { ...job, parent } };
}
