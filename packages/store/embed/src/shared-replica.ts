/**
 * This program's attachment to a shared replica, which several host programs use and none of them owns.
 *
 * The program starts a candidate process. That either becomes the replica or finds the one that is running, and in both
 * cases names the replica's control socket. The program attaches there, and lets go of the candidate. The replica runs
 * as long as programs are attached (attached-hosts.ts in @kvd/daemon). If it exits, each of them starts a new candidate.
 */
import { connect, type Socket } from 'node:net';
import type { EmbeddedOptions, FromReplica, ToReplica } from '@kvd/daemon';
import { forEachLine, KvdError, parseRecordJson } from '@kvd/store-protocol';
import type { LogOutput } from './log-output.js';
import { ReplicaProcess } from './replica-process.js';
import { type ProcessExit, type ReadyMessage, ReplicaRun } from './replica-run.js';

/** A replica may be stopping just when a program tries to attach. The program then starts another candidate. */
const ATTEMPTS_MAX = 5;
const OUTDATED =
  'the shared replica runs with other options or another release; those of this process apply once the older processes have ended';

export class SharedReplica extends ReplicaRun {
  #candidate: ReplicaProcess | null = null;
  #socket: Socket | null = null;
  #pid = 0;
  #isStopped = false;

  constructor(options: EmbeddedOptions, cwd: string, log: LogOutput) {
    super(log);
    this.#run(options, cwd, log).then(
      (exit) => this.onExit(exit),
      (error: KvdError) => this.onExit({ error, isCrash: false }),
    );
  }

  get pid(): number {
    return this.#pid || (this.#candidate?.pid ?? 0);
  }

  /** Detaches. If this was the last program, it waits until the replica has exited. */
  override stop(): Promise<void> {
    this.#isStopped = true;
    this.#candidate?.release();
    return super.stop();
  }

  /** Detaches at once. The process is not killed, because other programs may be using it. */
  kill(): void {
    this.#isStopped = true;
    this.#candidate?.release();
    this.#socket?.destroy();
  }

  protected send(message: ToReplica): void {
    this.#socket?.write(`${JSON.stringify(message)}\n`);
  }

  async #run(options: EmbeddedOptions, cwd: string, log: LogOutput): Promise<ProcessExit> {
    for (let attempt = 1; attempt <= ATTEMPTS_MAX && !this.#isStopped; attempt++) {
      const candidate = new ReplicaProcess(options, cwd, log, { isShared: true });
      this.#candidate = candidate;
      const found = await Promise.race([candidate.found, candidate.exited, candidate.released]);
      if (found === undefined) break;
      if ('error' in found) return found;
      if (found.differs) process.emitWarning(OUTDATED, 'KvdWarning');
      await this.#attach(found.socket, found.fingerprint, candidate.pid);
      candidate.release();
      if (this.#pid !== 0) return this.describeExit('its connection closed');
    }
    return { error: new KvdError('KVD_UNAVAILABLE', 'cannot attach to the shared replica'), isCrash: true };
  }

  /** Resolves when the connection has closed, or could not be established. */
  #attach(socketPath: string, fingerprint: string, candidatePid: number): Promise<void> {
    const socket = connect(socketPath);
    this.#socket = socket;
    this.send({ type: 'attach', fingerprint, candidatePid });
    forEachLine(socket, (line) => {
      // The last line of a replica that was killed may be incomplete.
      const message = parseRecordJson(line) as FromReplica | null | undefined;
      if (!message) return;
      if (message.type === 'ready') this.#onAttached(message);
      this.onMessage(message);
    });
    // 'close' follows an error.
    return new Promise((resolve) => socket.on('error', () => undefined).on('close', () => resolve()));
  }

  #onAttached({ pid }: ReadyMessage): void {
    this.#pid = pid;
    this.#candidate?.release();
  }
}
