/** What the comparison needs from a workflow engine, and the workflows that each of them runs. */
import type { Sandbox } from '../harness/sandbox.js';

export interface WorkflowInput {
  readonly shape: 'steps' | 'chain' | 'fan-out';
  /** The number of steps or children. Each contributes 1 to the result. */
  readonly size: number;
}

/** The durable calls of one workflow, in an engine's own API. */
export interface WorkflowCalls {
  step(name: string, task: () => Promise<number>): Promise<number>;
  /** The child returns 1. */
  child(name: string): Promise<number>;
  join(children: Promise<number>[]): Promise<number[]>;
}

/** Starts a workflow, and resolves with its result. */
export type Submit = (input: WorkflowInput) => Promise<unknown>;

export interface Engine {
  /** Says why it cannot run here, if it cannot. */
  problem(): string | undefined;
  /** Starts one server that syncs its writes. Returns the ports that `serve` needs. */
  startServer(sandbox: Sandbox, directory: string): Promise<number[]>;
  /** Runs the workflows' code in the calling process. */
  serve(ports: readonly number[]): Promise<Submit>;
}

export async function runWorkflow(calls: WorkflowCalls, { shape, size }: WorkflowInput): Promise<number> {
  const names = Array.from({ length: size }, (_, index) => `call ${index}`);
  if (shape === 'fan-out') {
    const results = await calls.join(names.map((name) => calls.child(name)));
    return results.reduce((sum, result) => sum + result, 0);
  }
  let sum = 0;
  for (const name of names)
    sum += await (shape === 'steps' ? calls.step(name, async () => 1) : calls.child(name));
  return sum;
}
