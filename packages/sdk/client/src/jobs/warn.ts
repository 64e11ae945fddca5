/** Emits a process warning for a job error that has no caller to report it to. */
import { errorMessage, errorReport, isError } from '@kvd/store-protocol';

export function warn(what: string, error: unknown, code = 'KVD_JOB_FAILED'): void {
  const detail = isError(error) ? errorReport(error) : '';
  process.emitWarning(`${what}: ${errorMessage(error)}`, { type: 'KvdJobWarning', code, detail });
}
