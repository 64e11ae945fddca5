/** What a trial and the handlers of its program share. A *path* such as `/1/0` identifies one execution of a statement. */
import type { Oracle } from './oracle.js';
import type { Statement } from './program.js';

export const QUEUE = 'q';
/** A lost worker uses up an attempt. */
export const JOB_OPTIONS = { attempts: 100, backoffMs: 0, keepMs: 3_600_000 };
export const COUNTERS = 'counter';
/** Holds text, so that adding to it fails. */
export const NOT_A_COUNTER = 'text';

export interface JobData {
  readonly path: string;
  readonly body: Statement;
}

export interface Environment {
  readonly oracle: Oracle;
  /** True once the cluster has given up the worker that runs the handler. */
  isLost: boolean;
  delay(ms: number): Promise<void>;
  onHandlerEnd(path: string): void;
}
