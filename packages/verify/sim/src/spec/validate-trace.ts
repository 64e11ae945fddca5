/** Checks a run of the simulator against the specification (SPECIFICATION.md, "Trace validation"). */
import { formatBallot } from '@kvd/paxos';
import type { RecordedRun } from './record-run.js';
import { type Argument, isBallot, isValue, type Step } from './step.js';
import { runTlc } from './tlc.js';
import { TraceModule } from './trace-module.js';

export interface IllegalStep {
  /** From 1. */
  readonly position: number;
  readonly step: Step;
  /** The rule of the specification that it breaks, if that has a name. */
  readonly rule: string | undefined;
}

export interface TraceVerdict {
  readonly steps: readonly Step[];
  /** The first step that the specification does not allow. */
  readonly illegal: IllegalStep | undefined;
}

const LIST_ITEMS_SHOWN = 4;

export async function validateTrace(run: RecordedRun): Promise<TraceVerdict> {
  const { text, steps } = new TraceModule(run);
  const { output, distinctStates: position } = await runTlc({
    module: 'Trace',
    files: { 'TraceData.tla': text },
  });
  const step = steps[position - 1];
  const rule = new RegExp(`^<<"broken", ${position}, "(.+)">>`, 'm').exec(output)?.[1];
  return { steps, illegal: step && { position, step, rule } };
}

export function describeIllegalStep({ position, step, rule }: IllegalStep): string {
  const { action, node, args, atMs } = step;
  const who = `replica ${node.replicaId} (incarnation ${node.incarnation.slice(0, 8)})`;
  const what = `${action}(${args.map(describeArgument).join(', ')})`;
  return `step ${position}, at ${atMs.toFixed(1)} ms: ${what} of ${who} ${rule === undefined ? 'is not possible' : `breaks ${rule}`}`;
}

function describeArgument(argument: Argument): string {
  if (typeof argument !== 'object') return String(argument);
  if (isBallot(argument)) return `ballot ${formatBallot(argument)}`;
  if (isValue(argument)) return argument.type;
  const rest = argument.length > LIST_ITEMS_SHOWN ? ', …' : '';
  return `[${argument.slice(0, LIST_ITEMS_SHOWN).map(describeArgument).join(', ')}${rest}]`;
}
