/** The first page of the Jobs view: the queues that the token may read, with the number of jobs in each state. */
import { useSignal } from '@preact/signals';
import { escapeForDisplay } from '../api/bytes.js';
import { mayRead } from '../state/session.js';
import { Command } from '../ui/command.js';
import { Button } from '../ui/controls.js';
import { count } from '../ui/format.js';
import { usePolling } from '../ui/polling.js';
import { EmptyState, ErrorMessage, HelpText } from '../ui/text.js';
import { SearchForm } from './job-search.js';
import { hrefOfQueue, WorkerCount } from './parts.js';
import { QUEUES_PREFIX } from './paths.js';
import { COUNTED_STATES, listQueues, type QueueSummary } from './queues.js';

const QUEUES_SHOWN = 50;

export function QueueList() {
  const limit = useSignal(QUEUES_SHOWN);
  // One more than is shown, to learn whether there are others.
  const { result: queues, problem } = usePolling(
    (signal) => listQueues(limit.value + 1, signal),
    [limit.value],
  );
  return (
    <>
      <h1>Jobs</h1>
      {!mayRead(QUEUES_PREFIX) && <HelpText>Only the queues that your token may read are listed.</HelpText>}
      <SearchForm />
      <ErrorMessage text={problem} />
      {queues === null && problem === '' && <HelpText>Loading…</HelpText>}
      {queues?.length === 0 && (
        <EmptyState>There are no queues. A queue is created with its first job.</EmptyState>
      )}
      <ul class="cards" aria-label="Queues">
        {queues?.slice(0, limit.value).map((queue) => (
          <QueueRow key={queue.name} {...queue} />
        ))}
      </ul>
      {(queues?.length ?? 0) > limit.value && (
        <Button onClick={() => (limit.value += QUEUES_SHOWN)}>Show more queues</Button>
      )}
      <Command text="kvctl queue add NAME DATA" />
    </>
  );
}

function QueueRow(queue: QueueSummary) {
  const { name, counts, isPaused } = queue;
  const firstState = counts.failed > 0 ? 'failed' : COUNTED_STATES.find((state) => counts[state] > 0);
  return (
    <li>
      <span class="queue-name">
        <a href={hrefOfQueue(name, firstState)}>{escapeForDisplay(name)}</a>
        {isPaused && <span class="badge warning">paused</span>}
        <WorkerCount queue={queue} />
      </span>
      <div class="job-counts">
        {COUNTED_STATES.map((state) => (
          <span key={state} class={counts[state] === 0 ? 'help' : `has-${state}`}>
            <b>{count(counts[state])}</b> {state}{' '}
          </span>
        ))}
      </div>
    </li>
  );
}
