/**
 * The entry point of the child process that runs a replica embedded in an application (the host program). A separate
 * process isolates the host from the replica's threads, memory and crashes. The process takes commands from the host
 * over IPC (messages.ts), and exits when the host exits or is killed. A shared replica has several hosts, and exits with
 * the last one (attached-hosts.ts).
 */
import { createHash } from 'node:crypto';
import type { DiskWaitListener } from '@kvd/data-directory';
import { messageOf } from '@kvd/store-protocol';
import { DirectoryError } from '@kvd/storage';
import { buildVersion, NO_ADDRESS, StartError, requireReplicaPlatform } from '@kvd/host';
import { EXIT, type ExitCode, exitCodeOf } from '../process/exit-codes.js';
import type { Daemon } from '../daemon/daemon-types.js';
import { startWhenUnlocked } from '../daemon/start-when-unlocked.js';
import { createLog } from '../logging/log.js';
import {
  exitOnUncaughtError,
  configureHeapGrowth,
  restrictNewFiles,
  STOP_DEADLINE_MS,
} from '../process/process-setup.js';
import { EphemeralData } from '../storage/ephemeral-data.js';
import { AttachedHosts } from './attached-hosts.js';
import { flagsToCamelCase, readEmbeddedOptions } from './embedded-options.js';
import { HostSocket } from './host-socket.js';
import type { FromReplica, ToReplica } from './messages.js';
import { SharedDirectory } from './shared-directory.js';

type StartMessage = Extract<ToReplica, { readonly type: 'start' }>;

/** Null until startup has finished. `pipe` is the Unix socket for the host's client connections. */
let running: { readonly daemon: Daemon; readonly pipe: HostSocket } | null = null;
/** Null unless this process runs a shared replica. */
let attachedHosts: AttachedHosts | null = null;
/** Null unless the replica is shared. It holds a lock, so it must not be garbage collected. */
let sharedDirectory: SharedDirectory | null = null;

function sendToHost(message: FromReplica): Promise<void> {
  return new Promise((resolve) => {
    if (process.connected) process.send?.(message, () => resolve());
    else resolve();
  });
}

/** Reports the reason to the host and exits. The host knows options by their camelCase names, not as flags. */
async function fail(exitCode: ExitCode, reason: string): Promise<never> {
  const message = { type: 'failed', exitCode, reason: flagsToCamelCase(reason) } as const;
  await Promise.all([sendToHost(message), attachedHosts?.broadcast(message)]);
  process.exit(exitCode);
}

function failWith(error: unknown): Promise<never> {
  const { cause } = error as Partial<Error>;
  const isLocked = cause instanceof DirectoryError && cause.kind === 'locked';
  const hint = isLocked ? '; processes can share a replica if all of them pass shared: true' : '';
  const reason = messageOf(error) + hint;
  return fail(exitCodeOf(error), reason);
}

/** Shuts the replica down. During startup the process exits at once, which loses nothing. */
function stop(): void {
  if (running === null) process.exit(EXIT.clean);
  setTimeout(() => process.exit(EXIT.clean), STOP_DEADLINE_MS);
  // Close the socket first: the next process may be waiting for the data directory, and uses the same socket directory.
  attachedHosts?.close();
  running.pipe.close();
  void running.daemon.stop();
}

function stopIfUnused(): void {
  if (!process.connected && !attachedHosts?.isInUse) stop();
}

/**
 * Equal for hosts that would start the same replica. A deployment may install each release in a new directory. The data
 * directory is the same for all of them, however they spell it.
 */
function fingerprintOf({ options, shared }: StartMessage): string {
  const sortedOptions = Object.keys(options)
    .filter((name) => name !== 'data' && options[name] !== undefined)
    .sort()
    .map((name) => [name, options[name]]);
  const text = JSON.stringify([buildVersion(), process.argv[1], sortedOptions, shared]);
  return createHash('sha256').update(text).digest('hex');
}

async function run(start: StartMessage): Promise<void> {
  requireReplicaPlatform();
  // Called with a reason while startup waits for the disk, and with null when the wait is over.
  const onWait: DiskWaitListener = (reason) => {
    if (reason !== null) void sendToHost({ type: 'waits', subject: 'its disk', reason });
  };
  const options = await readEmbeddedOptions(start.options, { onWait });
  const fingerprint = fingerprintOf(start);
  if (start.shared !== undefined) {
    sharedDirectory = new SharedDirectory(options.dataDirectory);
    const other = await sharedDirectory.elect();
    if (other !== null && other.id !== options.id)
      throw new StartError(
        'directory',
        `${options.dataDirectory} belongs to replica ${other.id}, not ${options.id}`,
      );
    // Another process runs the replica. This one exits when its host lets go of it.
    if (other !== null)
      return sendToHost({
        type: 'found',
        socket: other.socket,
        fingerprint,
        differs: other.fingerprint !== fingerprint,
      });
  }
  const log = await createLog(options.logLevel, { replica: options.id });
  exitOnUncaughtError(log);
  // An ephemeral data directory is marked as such, and deleted when the replica stops.
  const ephemeralData = options.ephemeral ? new EphemeralData(options.dataDirectory) : null;
  const daemon = await startWhenUnlocked(options, {
    log,
    version: buildVersion(),
    isEmbedded: true,
    onWait,
    onJoinWait: (address, reason) =>
      void sendToHost({ type: 'waits', subject: 'the cluster to join', reason: `${address}: ${reason}` }),
  }).catch((error: unknown) => {
    sharedDirectory?.removeIfCreated();
    throw error;
  });
  ephemeralData?.writeMarker();
  const { incarnation } = daemon.status();
  const pipe = await HostSocket.open(incarnation, daemon.acceptClient, options.dataDirectory);
  const address = daemon.address === NO_ADDRESS ? null : daemon.address;
  const ready = { type: 'ready', id: options.id, pid: process.pid, address, pipe: pipe.path } as const;
  if (sharedDirectory !== null) {
    const status = (): Readonly<Record<string, unknown>> => daemon.statusJson();
    attachedHosts = new AttachedHosts({
      fingerprint,
      isEphemeral: options.ephemeral,
      ready,
      status,
      onUnused: stopIfUnused,
    });
    await attachedHosts.listen(pipe.controlPath);
    sharedDirectory.publish({ id: options.id, socket: pipe.controlPath, fingerprint });
  }
  running = { daemon, pipe };
  // The host may have exited during startup.
  stopIfUnused();
  void sendToHost(
    sharedDirectory === null
      ? ready
      : { type: 'found', socket: pipe.controlPath, fingerprint, differs: false },
  );
  const exitCode = await daemon.ended;
  attachedHosts?.close();
  pipe.close();
  ephemeralData?.remove();
  log.flush();
  // An exit without a reported reason counts as a crash, and the host program restarts the replica.
  if (exitCode !== EXIT.clean && !daemon.shouldRestart) await fail(exitCode, daemon.failure);
  process.exit(exitCode);
}

configureHeapGrowth();
restrictNewFiles();
process.stderr.on('error', () => undefined);
// Terminals, systemd and nodemon send these signals to all of a program's processes. Ignore them: the host program
// decides when the replica stops.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT', 'SIGALRM', 'SIGUSR1', 'SIGUSR2'] as const)
  process.on(signal, () => undefined);
process.on('disconnect', stopIfUnused);
process.on('message', (message: ToReplica) => {
  if (message.type === 'start') run(message).catch(failWith);
  else if (message.type === 'stop') stop();
  else if (message.type === 'status') {
    const status = running?.daemon.statusJson() ?? {};
    void sendToHost({ type: 'status', number: message.number, status });
  }
});
