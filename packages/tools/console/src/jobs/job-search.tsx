/** Searches for jobs by the beginning of their id, in one queue or in all that the token may read. */
import { useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { type Bytes, bytesOf, escapeForDisplay, textOf } from '../api/bytes.js';
import { navigate } from '../state/route.js';
import { Form, TextField } from '../ui/controls.js';
import { plural } from '../ui/format.js';
import { useAsyncTask } from '../ui/hooks.js';
import { ErrorMessage } from '../ui/text.js';
import { findJobs } from './jobs.js';
import { JobLink, PageTitle } from './parts.js';
import type { JobRef } from './paths.js';
import { listQueueNames } from './queues.js';

const RESULTS_MAX = 100;

interface SearchProps {
  readonly queue?: Bytes | undefined;
  readonly idPrefix?: Bytes;
}

export function SearchForm({
  queue,
  idPrefix = '',
  onSearch,
}: SearchProps & { readonly onSearch?: () => void }) {
  const text = useSignal(textOf(idPrefix) ?? '');
  const search = (): void => {
    navigate('jobs', { queue, find: bytesOf(text.value) });
    if (bytesOf(text.value) === idPrefix) onSearch?.();
  };
  return (
    <Form role="search" onSend={search}>
      <TextField text={text} required aria-label="Job id" placeholder="Job id, or its beginning" />
      <button type="submit">Find</button>
    </Form>
  );
}

export function JobSearch({ queue, idPrefix = '' }: SearchProps) {
  const found = useSignal<readonly JobRef[]>([]);
  const summary = useSignal('');
  const task = useAsyncTask();
  const search = (): void =>
    task.run(async (signal) => {
      found.value = [];
      summary.value = '';
      const queues = queue === undefined ? await listQueueNames(signal) : [queue];
      const jobs: JobRef[] = [];
      for (const name of queues) {
        // One more than is shown, to learn whether there are others.
        jobs.push(...(await findJobs(name, idPrefix, RESULTS_MAX + 1 - jobs.length, signal)));
        found.value = jobs.slice(0, RESULTS_MAX);
        if (jobs.length > RESULTS_MAX) break;
      }
      summary.value =
        jobs.length > RESULTS_MAX
          ? `Only the first ${RESULTS_MAX} jobs are shown. Enter more of the id.`
          : `${plural(jobs.length, 'job')} found.`;
    });
  useEffect(search, []);
  return (
    <>
      <PageTitle queue={queue}>Jobs whose id begins with {escapeForDisplay(idPrefix)}</PageTitle>
      <SearchForm queue={queue} idPrefix={idPrefix} onSearch={search} />
      <ErrorMessage text={task.errorMessage.value} />
      <p class="help" role="status">
        {task.isBusy.value ? 'Searching…' : summary.value}
      </p>
      <ul class="cards" aria-label="Jobs found">
        {found.value.map((job) => (
          <li key={`${job.queue}/${job.id}`}>
            <JobLink job={job} withQueue />
          </li>
        ))}
      </ul>
    </>
  );
}
