/**
 * The invariant checker of the workflow drill. It receives, in commit order, the trace events that the jobs of
 * workflow-worker.mjs write, and compares them with the jobs that were added.
 */
import { isDeepStrictEqual } from 'node:util';

/** The data of a job of workflow-worker.mjs. */
export interface WorkflowData {
  readonly children: number;
  readonly sleepMs: number;
  /** The timeout of the wait for the second signal. */
  readonly timeoutMs: number;
  readonly throwsOnce: boolean;
  readonly expectsNoThirdSignal: boolean;
  /** The signal that the worker sends itself, and at which of the handler's four stages. */
  readonly fault?: { readonly signal: 'SIGKILL' | 'SIGSTOP'; readonly stage: number };
}

export interface Workflow {
  readonly id: string;
  readonly group: string;
  readonly data: WorkflowData;
}

/** What a job reports when it completes. */
export interface WorkflowEnd {
  readonly pid: number;
  /** Whether the timeout won the race with the second signal. */
  readonly timedOut: boolean;
}

interface TrackedWorkflow extends Workflow {
  readonly events: string[];
  /** The index of each child that was added. */
  readonly addedChildren: number[];
}

/** The data of a job's first or second signal. */
export function signalData(id: string, number: 1 | 2): string {
  return `signal ${number} for ${id}`;
}

export class WorkflowChecker {
  readonly ends = new Map<string, WorkflowEnd>();
  /** Events of a job that was not the oldest unfinished job of its group. */
  readonly outOfOrder: string[] = [];
  /** Jobs that received other signals or results than those that were meant for them. */
  readonly wrongValues: string[] = [];
  private readonly workflows = new Map<string, TrackedWorkflow>();
  /** The ids of each group's unfinished jobs, oldest first. */
  private readonly unfinished = new Map<string, string[]>();

  /** Call this in the order in which the jobs are added. */
  expect(workflow: Workflow): void {
    const { id, group } = workflow;
    this.workflows.set(id, { ...workflow, events: [], addedChildren: [] });
    this.unfinished.set(group, [...(this.unfinished.get(group) ?? []), id]);
  }

  onEvent(id: string, event: string, details: unknown): void {
    const { group, data, events } = this.get(id);
    events.push(event);
    // From its first event to its last, a job must be the oldest of its group. That is both order and mutual exclusion.
    const unfinished = this.unfinished.get(group) ?? [];
    if (unfinished[0] !== id) this.outOfOrder.push(`${id}: '${event}' while ${unfinished[0]} was the oldest`);

    if (event === 'record') {
      const signals = [signalData(id, 1), signalData(id, 2), ...(data.expectsNoThirdSignal ? ['none'] : [])];
      const results = childIndexes(data).map((index) => `result ${index} for ${id}`);
      if (!isDeepStrictEqual(details, { signals, results }))
        this.wrongValues.push(`${id}: ${JSON.stringify(details)}`);
    }
    if (event === 'end') {
      this.ends.set(id, details as WorkflowEnd);
      this.unfinished.set(
        group,
        unfinished.filter((other) => other !== id),
      );
    }
  }

  onChildAdded(parent: string, index: number): void {
    this.get(parent).addedChildren.push(index);
  }

  /** Jobs with an event that is missing, repeated or misplaced. Children may run in any order. */
  wrongEvents(): string[] {
    return [...this.workflows.values()].flatMap(({ id, data, events }) => {
      const expected = ['begin', ...childIndexes(data).map((index) => `child ${index}`), 'record', 'end'];
      const actual = [...events.slice(0, 1), ...events.slice(1, -2).sort(), ...events.slice(-2)];
      return isDeepStrictEqual(actual, expected) ? [] : [`${id}: ${events.join(', ')}`];
    });
  }

  /** Jobs with a child that was not added exactly once. */
  wrongChildren(): string[] {
    return [...this.workflows.values()]
      .filter(
        ({ data, addedChildren }) =>
          !isDeepStrictEqual(
            addedChildren.toSorted((a, b) => a - b),
            childIndexes(data),
          ),
      )
      .map(({ id, addedChildren }) => `${id}: ${addedChildren.join(', ')}`);
  }

  private get(id: string): TrackedWorkflow {
    const workflow = this.workflows.get(id);
    if (workflow === undefined) throw new Error(`job '${id}' was never added`);
    return workflow;
  }
}

function childIndexes({ children }: WorkflowData): number[] {
  return Array.from({ length: children }, (_, index) => index);
}
