import type { LogEvent, Trace } from '@kvd/log-core';

export interface HostTrace extends Trace {
  /** Shows a warning to users who do not read the JSON log. */
  printWarning?(text: string): void;
}

/** Logs a warning, and repeats it as plain text. */
export function warnAndPrint(
  trace: HostTrace,
  event: LogEvent,
  fields: Readonly<Record<string, unknown>>,
  text: string,
): void {
  trace.event('warn', event, fields);
  trace.printWarning?.(text);
}
