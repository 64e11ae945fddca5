/** Creates the log of a daemon: JSON lines on stderr (log-sink.ts), or readable lines on a terminal. */
import type { HostTrace } from '@kvd/host';
import type { Trace } from '@kvd/store-service';
import { constants, openSync } from 'node:fs';
import { type Logger, pino, stdTimeFunctions } from 'pino';
import { LogSink } from './log-sink.js';

const STDERR = 2;

export interface DaemonLog {
  readonly logger: Logger;
  /** Writes the buffered lines. Call it before the process exits. */
  flush(): void;
}

/** `level` is a pino level, or `silent`. `bindings` are fields added to every line, such as the replica's id. */
export async function createLog(
  level: string,
  bindings: Readonly<Record<string, unknown>>,
): Promise<DaemonLog> {
  const options = {
    level,
    base: bindings,
    timestamp: stdTimeFunctions.isoTime,
    formatters: { level: (label: string) => ({ level: label }) },
  };
  const sink = new LogSink(openNonBlockingStderr(), (lines) =>
    logger.warn(
      { event: 'log-lines-dropped', lines },
      `${lines} log lines were dropped, because they could not be written`,
    ),
  );
  const format = process.stderr.isTTY ? await prettyLines() : (line: string) => line;
  const logger = pino(options, { write: (line) => sink.write(format(line)) });
  return { logger, flush: () => sink.flush() };
}

/**
 * Returns a file descriptor for stderr that does not block. Node.js makes pipes non-blocking already. A terminal blocks
 * after Ctrl-S, so it is reopened in non-blocking mode.
 */
function openNonBlockingStderr(): number {
  if (!process.stderr.isTTY) return STDERR;
  try {
    return openSync('/proc/self/fd/2', constants.O_WRONLY | constants.O_NONBLOCK | constants.O_NOCTTY);
  } catch {
    return STDERR;
  }
}

async function prettyLines(): Promise<(line: string) => string> {
  // In the bundle (scripts/bundle.mjs) pino-pretty has no named exports.
  const { default: pretty } = await import('pino-pretty');
  return pretty.prettyFactory({ colorize: true, ignore: 'replica' });
}

/**
 * Returns a Trace, the logging interface of replica, store and transport, that writes to `logger`. The field `event` of
 * each line holds the event's stable name.
 */
export function traceTo(logger: Logger): Trace & HostTrace {
  return {
    printWarning: (text) => void process.stderr.write(`kvd: WARNING: ${text}\n`),
    event(level, name, fields) {
      // Every line names the replica already.
      if (logger.isLevelEnabled(level)) logger[level]({ event: name, ...fields, replica: undefined }, name);
    },
  };
}
