/**
 * Spawns and controls the child process that runs an embedded replica, a replica that an application (the "host
 * program") starts with startReplica(). The two exchange IPC messages. Besides those of replica-run.ts, the host sends
 * `start`, and the child sends `waits` (during startup) and `found` (a shared replica).
 */
import type { FromReplica, EmbeddedOptions, ToReplica } from '@kvd/daemon';
import { replicaEnvironment } from '@kvd/processes';
import { KvdError, MEMORY_SETTINGS } from '@kvd/store-protocol';
import { type ChildProcess, fork } from 'node:child_process';
import { existsSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import type { LogOutput } from './log-output.js';
import { ReplicaRun } from './replica-run.js';

const EXECUTABLE = fileURLToPath(new URL('../../../../bin/kvd-embedded', import.meta.url));

type FoundMessage = Extract<FromReplica, { readonly type: 'found' }>;
type WaitsMessage = Extract<FromReplica, { readonly type: 'waits' }>;

export class ReplicaProcess extends ReplicaRun {
  readonly #child: ChildProcess;
  readonly #warnedSubjects = new Set<string>();
  /** For the candidate of a shared replica: resolves when that replica is running, in this process or another. */
  readonly found: Promise<FoundMessage>;
  /** Resolves when release() is called. */
  readonly released: Promise<undefined>;
  #onReleased!: (value: undefined) => void;

  /** @throws KvdError if the process cannot be spawned at all */
  constructor(options: EmbeddedOptions, cwd: string, log: LogOutput, { isShared = false } = {}) {
    super(log);
    if (!existsSync(EXECUTABLE))
      throw new KvdError(
        'KVD_INTERNAL',
        `${EXECUTABLE} is missing: configure your bundler to treat kvd as an external package ` +
          '(in Next.js: serverExternalPackages), and deploy the whole package (outputFileTracingIncludes)',
        'not-done',
      );
    this.#child = fork(EXECUTABLE, {
      cwd,
      // MEMORY_SETTINGS tunes malloc to retain less memory. The host's environment overrides it.
      env: { ...MEMORY_SETTINGS, ...replicaEnvironment() },
      // V8's memory reducer would discard the optimized code of an idle replica (bin/memory.cjs).
      execArgv: ['--no-memory-reducer'],
      // Ctrl-C in a terminal must reach only the host program, which may still have writes to make.
      detached: true,
      stdio: ['ignore', 'ignore', log.stderr, 'ipc'],
    });
    if (this.#child.stderr !== null) log.consume(this.#child.stderr);
    this.#child.once('error', (error) => this.onExit(this.describeExit(error.message)));
    this.#child.once('close', (code, signal) =>
      this.onExit(this.describeExit(signal === null ? `exit code ${code}` : `killed by ${signal}`)),
    );
    this.released = new Promise((resolve) => (this.#onReleased = resolve));
    this.found = new Promise((resolve) => {
      this.#child.on('message', (message: FromReplica) => {
        if (message.type === 'found') resolve(message);
        else if (message.type === 'waits') this.#warnOfWait(message);
        else this.onMessage(message);
      });
    });
    this.send({ type: 'start', options, ...(isShared && { shared: { log: log.path } }) });
  }

  get pid(): number {
    return this.#child.pid ?? 0;
  }

  kill(): void {
    this.#child.kill('SIGKILL');
  }

  /** Lets go of a candidate. It exits, unless it runs a shared replica that is in use. */
  release(): void {
    if (this.#child.connected) this.#child.disconnect();
    // The replica may outlive this program. Until then, the last lines of its log are still read.
    (this.#child.stderr as { unref?(): void } | null)?.unref?.();
    this.#child.unref();
    this.#onReleased(undefined);
  }

  protected send(message: ToReplica): void {
    // A send error is ignored, because the exit of the process is detected anyway.
    if (this.#child.connected) this.#child.send(message, () => undefined);
  }

  /** Warns only once for each subject, because a disk or a cluster may be unavailable for a long time. */
  #warnOfWait({ subject, reason }: WaitsMessage): void {
    if (!this.#warnedSubjects.has(subject))
      process.emitWarning(`the replica is waiting for ${subject}: ${reason}`, 'KvdWarning');
    this.#warnedSubjects.add(subject);
  }
}
