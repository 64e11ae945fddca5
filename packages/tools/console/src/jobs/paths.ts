/** Where a queue and its jobs are found: their keys, their paths in the HTTP API, and their pages in the console. */
import { type Bytes, escapeForDisplay, percentEncode } from '../api/bytes.js';

export const QUEUES_PREFIX = 'kvd/queue/';

export interface JobRef {
  readonly queue: Bytes;
  readonly id: Bytes;
}

export function queuePrefix(queue: Bytes): Bytes {
  return `${QUEUES_PREFIX}${queue}/`;
}

/** The prefix of a job's steps, waits or signals. The id is escaped, so that it contains no keys of another job. */
export function subkeyPrefix(kind: 'step' | 'wait' | 'signal', { queue, id }: JobRef): Bytes {
  return `${queuePrefix(queue)}${kind}/${id.replaceAll('%', '%25').replaceAll('/', '%2F')}/`;
}

/** The path of an action on a job, which the replica refuses if the job has changed since the page read it. */
export function actionPath(
  job: JobRef & { readonly revision: number },
  ...action: readonly string[]
): string {
  return `${apiPath('queues', job.queue, job.id, ...action)}?if_unchanged_since=${job.revision}`;
}

/**
 * Builds a path of the HTTP API from names that may contain any character.
 * @throws Error for the names `.` and `..`. A browser resolves them even when they are percent-encoded, so that a
 * request to retry the job `.` would retry all jobs of its queue.
 */
export function apiPath(resource: 'queues' | 'schedules', ...names: readonly Bytes[]): string {
  const dots = names.find((name) => name === '.' || name === '..');
  if (dots !== undefined)
    throw new Error(
      `A browser cannot send the name '${escapeForDisplay(dots)}' in a URL. Use kvctl instead.`,
    );
  return ['/v1', resource, ...names.map((name) => percentEncode(name).replaceAll('/', '%2F'))].join('/');
}
