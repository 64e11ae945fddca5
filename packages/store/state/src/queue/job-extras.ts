/**
 * Indexes the keys that accompany a job and are deleted with it: its attempt count (`tries/`), crashes (`crashes/`),
 * last error (`error/`), progress (`notes/`), the stored results of its steps (`step/`), and its result (`done/`).
 *
 * Each queue's in-memory index (queue-index.ts) has one such index. It lets the state machine find a job's keys without
 * scanning the disk. The keys are below `kvd/queue/NAME/` and contain the job's id, as in `tries/ID`. A step is an
 * intermediate result that a handler stores, so that a retry need not repeat the work.
 */
import { type CrashRecord, stepKey } from '@kvd/store-protocol';

export interface JobExtras {
  /** The number of attempts that ended without finishing the job. Null if there is no `tries` key. */
  tries: number | null;
  /** Counts the attempts during which the job's worker was lost. Null if there is no `crashes` key. */
  crashes: CrashRecord | null;
  /** Whether the keys `error/ID`, `notes/ID` and `done/ID` exist. */
  hasError: boolean;
  hasNotes: boolean;
  hasDone: boolean;
  /** By step number. Null if there are none. */
  steps: Map<number, IndexedStep> | null;
  /** The highest of those numbers, or 0. Null after the deletion of a step, until it is needed. */
  lastStep: number | null;
}

export interface IndexedStep {
  readonly bytes: number;
  /** The checksum of its name. A name can be too long to keep in memory. */
  readonly nameHash: number;
}

const NONE: Readonly<JobExtras> = {
  tries: null,
  crashes: null,
  hasError: false,
  hasNotes: false,
  hasDone: false,
  steps: null,
  lastStep: 0,
};

export class JobExtrasIndex {
  private readonly byId = new Map<string, JobExtras>();

  get size(): number {
    return this.byId.size;
  }

  has(id: string): boolean {
    return this.byId.has(id);
  }

  get(id: string): Readonly<JobExtras> {
    return this.byId.get(id) ?? NONE;
  }

  stepCount(id: string): number {
    return this.get(id).steps?.size ?? 0;
  }

  update(id: string, change: Partial<JobExtras>): void {
    const extras = Object.assign(this.byId.get(id) ?? { ...NONE }, change);
    const { tries, crashes, hasError, hasNotes, hasDone, steps } = extras;
    const hasKeys = tries !== null || crashes !== null || steps !== null || hasError || hasNotes || hasDone;
    if (hasKeys) this.byId.set(id, extras);
    else this.byId.delete(id);
  }

  /** The highest number of a step of the job, or 0. */
  lastStepNumber(id: string): number {
    const extras = this.byId.get(id);
    if (extras === undefined) return 0;
    return (extras.lastStep ??= extras.steps?.keys().reduce((a, b) => Math.max(a, b)) ?? 0);
  }

  /** The numbers of the job's steps whose names have this checksum. */
  stepsWithHash(id: string, nameHash: number): readonly number[] {
    const numbers: number[] = [];
    this.get(id).steps?.forEach((step, number) => {
      if (step.nameHash === nameHash) numbers.push(number);
    });
    return numbers;
  }

  /** The number of the job's current or next attempt, without those that are excused (crashes.ts). */
  countedAttempt(id: string): number {
    const { tries, crashes } = this.get(id);
    return Math.max(1, (tries ?? 0) + 1 - (crashes?.excused ?? 0));
  }

  /** A null `step` means that it was deleted. */
  updateStep(id: string, number: number, step: IndexedStep | null): void {
    const steps = this.get(id).steps ?? new Map<number, IndexedStep>();
    if (step === null) steps.delete(number);
    else steps.set(number, step);
    const last = this.get(id).lastStep;
    const lastStep = step === null || last === null ? null : Math.max(last, number);
    this.update(id, { steps: steps.size > 0 ? steps : null, lastStep });
  }

  /** Returns the job's step keys, relative to the queue's prefix, ordered by step number. */
  stepKeysOf(id: string): readonly string[] {
    const numbers = [...(this.get(id).steps?.keys() ?? [])].sort((a, b) => a - b);
    return numbers.map((number) => stepKey(id, number));
  }

  /** Returns all of the job's accompanying keys, relative to the queue's prefix, in key order. */
  keysOf(id: string): readonly string[] {
    const extras = this.byId.get(id);
    if (extras === undefined) return [];
    return [
      ...(extras.crashes === null ? [] : [`crashes/${id}`]),
      ...(extras.hasDone ? [`done/${id}`] : []),
      ...(extras.hasError ? [`error/${id}`] : []),
      ...(extras.hasNotes ? [`notes/${id}`] : []),
      ...this.stepKeysOf(id),
      ...(extras.tries === null ? [] : [`tries/${id}`]),
    ];
  }
}
