/** Starts and aborts the tasks of whileLeader(). The application's code runs outside the log's main loop. */
import { KvdError, messageOf } from '@kvd/protocol';
import type { LeaderTask } from '../api.js';
import type { MachinePorts } from '../ports.js';

/** A task that has failed is started again after this long. */
const RESTART_MS = 1_000;

interface Registration {
  readonly task: LeaderTask;
  /** The latest run. It is aborted when its leadership ends, also if the task has returned. */
  run: { readonly leadership: number; readonly controller: AbortController } | null;
  isRunning: boolean;
  restartAtMs: number;
}

export class LeaderTasks {
  private readonly registrations = new Set<Registration>();
  private isUpdateScheduled = false;
  private isClosed = false;

  /** @param leadership returns a number that is different for each leadership, or 0 while no task may run */
  constructor(
    private readonly ports: Pick<MachinePorts, 'steadyMs' | 'endOfTurn' | 'trace' | 'onWarning'>,
    private readonly leadership: () => number,
  ) {}

  /** @throws KvdError KVD_BAD_REQUEST */
  add(task: LeaderTask): () => void {
    if (typeof task !== 'function')
      throw new KvdError('KVD_BAD_REQUEST', 'whileLeader() takes a function that receives an AbortSignal');
    const registration: Registration = { task, run: null, isRunning: false, restartAtMs: 0 };
    this.registrations.add(registration);
    this.pump();
    return () => {
      this.registrations.delete(registration);
      abort(registration, 'the task was stopped');
    };
  }

  pump(): void {
    if (this.registrations.size === 0 || this.isUpdateScheduled) return;
    const leadership = this.currentLeadership;
    for (const registration of this.registrations)
      this.isUpdateScheduled ||=
        mustAbort(registration, leadership) || this.mayStart(registration, leadership);
    if (this.isUpdateScheduled) this.ports.endOfTurn(() => this.update());
  }

  close(): void {
    this.isClosed = true;
    this.pump();
  }

  private get currentLeadership(): number {
    return this.isClosed ? 0 : this.leadership();
  }

  private mayStart({ run, isRunning, restartAtMs }: Registration, leadership: number): boolean {
    return leadership !== 0 && run === null && !isRunning && this.ports.steadyMs() >= restartAtMs;
  }

  private update(): void {
    this.isUpdateScheduled = false;
    for (const registration of this.registrations) {
      const leadership = this.currentLeadership;
      if (mustAbort(registration, leadership))
        abort(registration, this.isClosed ? 'the log is closed' : 'this replica no longer leads');
      else if (this.mayStart(registration, leadership)) void this.start(registration, leadership);
    }
  }

  private async start(registration: Registration, leadership: number): Promise<void> {
    const { task } = registration;
    const controller = new AbortController();
    registration.run = { leadership, controller };
    registration.isRunning = true;
    try {
      await task(controller.signal);
    } catch (error) {
      // Throwing is the usual way to obey a signal.
      if (controller.signal.aborted || leadership !== this.currentLeadership) return;
      this.ports.trace.event('error', 'leader-task-failed', { error: messageOf(error) });
      registration.restartAtMs = this.ports.steadyMs() + RESTART_MS;
      abort(registration, 'the task has failed');
      this.ports.onWarning?.(
        `a task of whileLeader() failed, and will be started again: ${messageOf(error)}`,
      );
    } finally {
      registration.isRunning = false;
      this.pump();
    }
  }
}

function mustAbort({ run }: Registration, leadership: number): boolean {
  return run !== null && run.leadership !== leadership;
}

function abort(registration: Registration, reason: string): void {
  const { run } = registration;
  registration.run = null;
  run?.controller.abort(new KvdError('KVD_CLOSED', reason));
}
