/** Builds the operation `move-job` of releases up to 0.5.0, to check how their slots are applied. */
import { type JobTarget, type MoveJob, writeJson } from '@kvd/store-protocol';

export interface MoveOptions extends Partial<Pick<MoveJob, 'claim' | 'delayMs' | 'keepMs'>> {
  /** The job's result or error. */
  readonly value?: unknown;
}

export function moveJob(queue: string, id: string, to: JobTarget, options: MoveOptions = {}): MoveJob {
  const { claim = 0, delayMs = 0, keepMs = 0, value } = options;
  const json = value === undefined ? '' : writeJson(value, 'value');
  return { type: 'move-job', queue, id, to, claim, delayMs, keepMs, value: Buffer.from(json) };
}
