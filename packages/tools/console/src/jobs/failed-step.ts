/**
 * Finds the last step that has failed in a failed job. A workflow retries each step within one attempt of the job, so
 * only the history tells how often the work was tried.
 */
import { useSignal } from '@preact/signals';
import { call } from '../api/call.js';
import { textLines } from '../api/streams.js';
import { useAbortableEffect } from '../ui/hooks.js';
import type { Job } from './jobs.js';
import { JsonRecord } from './json-record.js';
import { apiPath } from './paths.js';
import { type CallEntry, parseCall } from './timeline.js';

/** Compensations may follow the failure. Each event can have a large value, so not all of them are read. */
const EVENTS_READ = 50;

/** The history of a failed job does not change, so it is read once for each failure. */
export function useFailedStep(job: Job): CallEntry | undefined {
  const step = useSignal<CallEntry | undefined>(undefined);
  const mayHaveOne = job.state === 'failed';
  useAbortableEffect(
    async (signal) => {
      step.value = undefined;
      // The job's timeline reports why a history cannot be read.
      const found = mayHaveOne ? await readFailedStep(job, signal).catch(() => undefined) : undefined;
      if (!signal.aborted) step.value = found;
    },
    [job.queue, job.id, job.endMs, mayHaveOne],
  );
  return step.value;
}

async function readFailedStep({ queue, id }: Job, signal: AbortSignal): Promise<CallEntry | undefined> {
  let failed: CallEntry | undefined;
  const response = await call(`${apiPath('queues', queue, id, 'history')}?last=${EVENTS_READ}`, { signal });
  for await (const line of textLines(response)) {
    const record = new JsonRecord(line);
    const event = parseCall(record.bytes('name') ?? '', record);
    if (event.type === 'step' && event.outcome === 'failed') failed = event;
  }
  return failed;
}
