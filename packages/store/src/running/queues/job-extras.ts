/** Indexes the keys that accompany a job and are deleted with it: its attempts, error, progress, steps and result. */
import { type CrashRecord, stepKey } from '@kvd/protocol';

export interface JobExtras {
  /** Attempts that ended without finishing the job. Null: there is no key `tries`. */
  tries: number | null;
  crashes: CrashRecord | null;
  hasError: boolean;
  hasNotes: boolean;
  hasDone: boolean;
  /** The size of each stored step in bytes, by its number. Null: there are none. */
  steps: Map<number, number> | null;
}

const NONE: Readonly<JobExtras> = {
  tries: null,
  crashes: null,
  hasError: false,
  hasNotes: false,
  hasDone: false,
  steps: null,
};

export class JobExtrasIndex {
  private readonly byId = new Map<string, JobExtras>();

  get size(): number {
    return this.byId.size;
  }

  has(id: string): boolean {
    return this.byId.has(id);
  }

  of(id: string): Readonly<JobExtras> {
    return this.byId.get(id) ?? NONE;
  }

  update(id: string, change: Partial<JobExtras>): void {
    const extras = Object.assign(this.byId.get(id) ?? { ...NONE }, change);
    const { tries, crashes, hasError, hasNotes, hasDone, steps } = extras;
    const hasKeys = tries !== null || crashes !== null || steps !== null || hasError || hasNotes || hasDone;
    if (hasKeys) this.byId.set(id, extras);
    else this.byId.delete(id);
  }

  /** `bytes` null: the step is deleted. */
  updateStep(id: string, number: number, bytes: number | null): void {
    const steps = this.of(id).steps ?? new Map<number, number>();
    if (bytes === null) steps.delete(number);
    else steps.set(number, bytes);
    this.update(id, { steps: steps.size > 0 ? steps : null });
  }

  /** Behind the prefix of the queue, in the order of their numbers. */
  stepKeysOf(id: string): readonly string[] {
    const numbers = [...(this.of(id).steps?.keys() ?? [])].sort((a, b) => a - b);
    return numbers.map((number) => stepKey(id, number));
  }

  /** All of them, behind the prefix of the queue, in key order. */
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
