/**
 * The Jobs view of kvd's web console. The URL selects one of its pages:
 *
 *     #/jobs                        the list of queues
 *     #/jobs?queue=Q&state=S        a queue, with its jobs in one state
 *     #/jobs?queue=Q&job=ID         a job, with its timeline
 *     #/jobs?queue=Q&find=TEXT      a search by id, in all queues if `queue` is left out
 */
import { escapeForDisplay } from '../api/bytes.js';
import { route } from '../state/route.js';
import { mayBrowse, mayRead } from '../state/session.js';
import { EmptyState } from '../ui/text.js';
import { JobSearch } from './job-search.js';
import { JobView } from './job-view.js';
import { JOB_LISTS } from './jobs.js';
import { PageTitle } from './parts.js';
import { queuePrefix, QUEUES_PREFIX } from './paths.js';
import { QueueList } from './queue-list.js';
import { QueueView } from './queue-view.js';

export function JobsView() {
  return (
    <div class="jobs">
      <SelectedPage />
    </div>
  );
}

function SelectedPage() {
  const { query } = route.value;
  const queue = query.get('queue') || undefined;
  const id = query.get('job');
  const idPrefix = query.get('find');
  if (queue !== undefined && !mayRead(queuePrefix(queue)))
    return (
      <>
        <PageTitle>Queue {escapeForDisplay(queue)}</PageTitle>
        <EmptyState>Your token has no permission to read {escapeForDisplay(queuePrefix(queue))}.</EmptyState>
      </>
    );
  if (!mayBrowse(QUEUES_PREFIX))
    return (
      <>
        <h1>Jobs</h1>
        <EmptyState>Your token has no permission to read any queue.</EmptyState>
      </>
    );
  if (idPrefix) return <JobSearch key={`${queue ?? ''}/${idPrefix}`} queue={queue} idPrefix={idPrefix} />;
  if (queue === undefined) return <QueueList />;
  if (id) return <JobView key={`${queue}/${id}`} queue={queue} id={id} />;
  const state = JOB_LISTS.find((each) => each === query.get('state')) ?? 'waiting';
  return <QueueView key={queue} queue={queue} state={state} />;
}
