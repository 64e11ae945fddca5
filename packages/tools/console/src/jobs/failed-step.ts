/**
 * Finds the step with whose error a job has failed. A workflow retries each step within one attempt of the job, so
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
/** What may follow a message in the error of a job. */
const PART_END = /^(?:$|\n| \(|[:;] )/;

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

async function readFailedStep(
  { queue, id, error }: Job,
  signal: AbortSignal,
): Promise<CallEntry | undefined> {
  let failed: CallEntry | undefined;
  const response = await call(`${apiPath('queues', queue, id, 'history')}?last=${EVENTS_READ}`, { signal });
  for await (const line of textLines(response)) {
    const record = new JsonRecord(line);
    const event = parseCall(record.bytes('name') ?? '', record);
    if (event.type === 'step' && event.outcome === 'failed' && reportsError(error, event.error))
      failed = event;
  }
  return failed;
}

/**
 * True if the job's error is that of the step, or has it as a cause. Other steps may have failed too: one whose error the
 * handler has caught, or a compensation. Both arguments are JSON text. A step's error is `NAME: MESSAGE`. That of a job
 * continues with ` (CODE)`, with `: CAUSE; CAUSE` and with the lines of its stack (errorReport() of `@kvd/protocol`).
 */
export function reportsError(jobError = '', stepError = ''): boolean {
  if (!jobError.startsWith('"') || !stepError.startsWith('"')) return false;
  const [report, own] = [JSON.parse(jobError) as string, JSON.parse(stepError) as string];
  const hasAt = (at: number, text: string): boolean =>
    report.startsWith(text, at) && PART_END.test(report.slice(at + text.length, at + text.length + 2));
  if (hasAt(0, own)) return true;
  const [firstLine = ''] = report.split('\n', 1);
  const message = own.replace(/^\w+: /, '');
  // The first separator follows the name of the job's own error.
  const separators = [...firstLine.matchAll(/[:;] /g)].slice(1);
  return separators.some(({ index }) => hasAt(index + 2, message));
}
