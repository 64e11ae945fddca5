/** Writes the replica's diagnostic events to the target of the option `log`, in the daemon's format. */
import { appendFileSync, closeSync, openSync } from 'node:fs';
import { badUsage, type HostOptions, LOG_LEVELS } from '@kvd/host';
import type { Trace } from '@kvd/log-core';
import { fsErrorReason } from '@kvd/protocol';
import { queueMicrotask } from '@kvd/socket';
import type { OpenLogOptions } from './options.js';

export class EventOutput implements Trace {
  readonly #options: HostOptions;
  /** A file descriptor or the application's function. Undefined if events are discarded. */
  #target: number | ((line: string) => void) | undefined;

  /** @throws StartError if the file cannot be opened */
  constructor(target: OpenLogOptions['log'], options: HostOptions) {
    this.#options = options;
    try {
      this.#target = typeof target === 'string' ? openSync(target, 'a', 0o600) : target;
    } catch (error) {
      throw badUsage(`log: cannot open ${String(target)}: ${fsErrorReason(error)}`, { cause: error });
    }
  }

  readonly event: Trace['event'] = (level, event, fields) => {
    const target = this.#target;
    const { id, logLevel } = this.#options;
    if (target === undefined || LOG_LEVELS.indexOf(level) < LOG_LEVELS.indexOf(logLevel)) return;
    try {
      const line = JSON.stringify({
        level,
        time: new Date().toISOString(),
        event,
        ...fields,
        replica: id,
        msg: event,
      });
      if (typeof target === 'number') appendFileSync(target, `${line}\n`);
      // The application's code must not run inside the log's main loop.
      else queueMicrotask(() => target(line));
    } catch {
      // A line that cannot be written, as on a full disk, must not stop the replica.
    }
  };

  close(): void {
    if (typeof this.#target === 'number') closeSync(this.#target);
    this.#target = undefined;
  }
}
