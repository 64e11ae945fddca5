/**
 * The typed forms of the request `jobs`. On the wire, its three queries share their fields, and so do their responses.
 * Only this file knows what those fields mean in each case.
 */
import type { JobState } from './job-state.js';
import type { JobsRequest } from '../requests/requests.js';
import type { JobsPage } from '../requests/responses.js';

export type JobsQuery =
  /** A page of the jobs in one state. `cursor` is empty for the first page, and a `limit` of 0 means the largest page. */
  | { readonly type: 'list'; readonly state: JobState; readonly cursor: string; readonly limit: number }
  /** One job. With `waitsForEnd`, this is a long poll until the job is done, has failed or is gone. */
  | { readonly type: 'job'; readonly id: string; readonly waitsForEnd: boolean }
  /** A worker's long poll for what has changed after the last revision that it has seen, or 0 for none. */
  | { readonly type: 'worker'; readonly worker: string; readonly seenRevision: number };

type WireFields = Pick<JobsRequest, 'of' | 'name' | 'after' | 'limit'>;

export function wireFieldsOf(query: JobsQuery): WireFields {
  switch (query.type) {
    case 'list':
      return { of: query.state, name: query.cursor, after: 0, limit: query.limit };
    case 'job':
      return { of: 'one', name: query.id, after: query.waitsForEnd ? 1 : 0, limit: 0 };
    case 'worker':
      return { of: 'worker', name: query.worker, after: query.seenRevision, limit: 0 };
  }
}

export function jobsQueryOf({ of, name, after, limit }: WireFields): JobsQuery {
  if (of === 'worker') return { type: 'worker', worker: name, seenRevision: after };
  if (of === 'one') return { type: 'job', id: name, waitsForEnd: after !== 0 };
  return { type: 'list', state: of, cursor: name, limit };
}

/** The cheapest query. It fails if the cluster is too old to dispatch jobs, or the token may not read the queue. */
export const TRIAL_JOBS_QUERY: JobsQuery = { type: 'list', state: 'waiting', cursor: '', limit: 1 };

/** In the response to a worker, the field `next` is not a cursor, but says what the page lists. */
export const WORKER_PAGE = {
  /** The jobs that were dispatched after `seenRevision`, if any. */
  newJobs: '',
  /** All jobs that the worker holds, because it may have lost one. */
  allJobs: null,
  /** Nothing, because the worker is no longer registered. */
  workerGone: 'gone',
} as const;

/** True if a query that waits for the end of a job has timed out. Otherwise a page without the job means that it is gone. */
export function isStillUnfinished({ jobs, next }: Pick<JobsPage, 'jobs' | 'next'>): boolean {
  return jobs.length === 0 && next !== null;
}
