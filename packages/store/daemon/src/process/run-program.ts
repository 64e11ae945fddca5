/**
 * The body of the `kvd` process, which runs one daemon (a replica with its storage and ports). It parses the
 * command line, prints the ready line, handles signals, and exits with the exit code. Users see no stack trace unless
 * the log level is debug.
 */
import { constants } from 'node:os';
import { messageOf } from '@kvd/store-protocol';
import { buildVersion, requireReplicaPlatform } from '@kvd/host';
import { EXIT, type ExitCode, exitCodeOf } from './exit-codes.js';
import type { Daemon, ManualClockPort } from '../daemon/daemon-types.js';
import { startDaemon } from '../daemon/daemon.js';
import { startWhenUnlocked } from '../daemon/start-when-unlocked.js';
import { createLog, type DaemonLog } from '../logging/log.js';
import type { KvdOptions } from '../options/kvd-options.js';
import { parseCommandLine } from '../options/options.js';
import {
  exitOnUncaughtError,
  configureHeapGrowth,
  restrictNewFiles,
  STOP_DEADLINE_MS,
} from './process-setup.js';
import { EphemeralData } from '../storage/ephemeral-data.js';

/** Prints one line on stderr and exits. */
function exitWithError(error: unknown): never {
  const reason = messageOf(error);
  process.stderr.write(`kvd: ${reason}\n`);
  process.exit(exitCodeOf(error));
}

/** The first signal starts a graceful shutdown. The second exits immediately. */
function stopOnSignal(log: DaemonLog, running: () => Daemon | null): void {
  let signals = 0;
  const onSignal = (signal: NodeJS.Signals): void => {
    signals += 1;
    log.logger.info(
      { event: 'signal', signal },
      `${signal}: ${signals === 1 ? 'stopping' : 'exiting immediately'}`,
    );
    const daemon = running();
    if (signals > 1 || daemon === null) {
      log.flush();
      // 128 + the signal's number is the shell's convention for a process that a signal has killed.
      process.exit(signals > 1 ? 128 + constants.signals[signal] : EXIT.clean);
    }
    setTimeout(() => {
      log.logger.warn(
        { event: 'stop-cut-off' },
        `shutdown did not finish within ${STOP_DEADLINE_MS} ms, exiting now`,
      );
      log.flush();
      process.exit(EXIT.clean);
    }, STOP_DEADLINE_MS);
    void daemon.stop();
  };
  process.on('SIGTERM', onSignal);
  process.on('SIGINT', onSignal);
  // By default this signal makes Node.js open its debugger, which every user of the machine could access.
  process.on('SIGUSR1', () => undefined);
}

/**
 * For --ephemeral, which tests use: stops the daemon when stdin closes. Stdin is a pipe from the parent process, so it
 * closes when the parent exits for any reason.
 */
function stopWhenStdinCloses(running: () => Daemon | null): void {
  process.stdin.on('error', () => undefined);
  for (const event of ['end', 'close']) process.stdin.once(event, () => void running()?.stop());
  process.stdin.resume();
}

async function run(options: KvdOptions, version: string, manualClock?: ManualClockPort): Promise<ExitCode> {
  requireReplicaPlatform();
  const log = await createLog(options.logLevel, { replica: options.id });
  let daemon: Daemon | null = null;
  // The daemon's dependencies (not network ports). `kvctl cluster` sets KVD_LOCAL_CLUSTER to its cluster's directory.
  const ports = { log, version, manualClock, localCluster: process.env.KVD_LOCAL_CLUSTER ?? '' };
  // With --ephemeral, the data directory is marked as disposable after startup, and deleted on exit.
  const ephemeralData = options.ephemeral ? new EphemeralData(options.dataDirectory) : null;
  exitOnUncaughtError(log);
  stopOnSignal(log, () => daemon);
  try {
    daemon = await startDaemon(options, ports);
  } catch (error) {
    log.flush();
    if (error instanceof Error) log.logger.debug({ stack: error.stack }, 'startup failed');
    throw error;
  }
  process.stdout.write(`kvd ready: replica ${options.id}, ${daemon.address}\n`);
  ephemeralData?.writeMarker();
  if (ephemeralData !== null) stopWhenStdinCloses(() => daemon);
  let exitCode = await daemon.ended;
  // If the daemon stopped for a reason that a restart fixes without an operator, restart it within this process.
  while (daemon.shouldRestart) {
    const restartOptions = daemon.restartOptions;
    // Until the replica is running again, a signal exits the process immediately.
    daemon = null;
    daemon = await startWhenUnlocked(restartOptions, ports);
    exitCode = await daemon.ended;
  }
  ephemeralData?.remove();
  if (exitCode !== EXIT.clean) process.stderr.write(`kvd: ${daemon.failure}\n`);
  log.flush();
  return exitCode;
}

/** `manualClock` is given only by the program for test clusters (manual-clock/main.ts). */
export async function runProgram(args: string[], manualClock?: ManualClockPort): Promise<void> {
  configureHeapGrowth();
  restrictNewFiles();

  // The reader of the output may be gone. That is no reason to stop.
  process.stdout.on('error', () => undefined);
  process.stderr.on('error', () => undefined);

  const version = buildVersion();
  const parsed = await parseCommandLine(args, process.env, version).catch(exitWithError);
  if (parsed.type === 'print') process.stdout.write(`${parsed.text}\n`);
  else process.exit(await run(parsed.options, version, manualClock).catch(exitWithError));
}
