/** What a message recommends whenever inference is not enough. */
export const STRICT_ADVICE =
  'put compensations into job.nonCancelable(), and start the worker with strictCancellation: true';
