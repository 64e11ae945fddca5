/** Reports what has gone wrong with a job where no caller can be told. */
import { errorMessage, errorReport, isError } from '@kvd/protocol';

export function warn(what: string, error: unknown, code = 'KVD_JOB_FAILED'): void {
  const detail = isError(error) ? errorReport(error) : '';
  process.emitWarning(`${what}: ${errorMessage(error)}`, { type: 'KvdJobWarning', code, detail });
}
