/**
 * Replays a trace in the browser. A trace is the list of protocol events (steps) of one simulator run. The user moves
 * forward and backward, and sees the cluster as it was at that step: the latest steps in words, a table of log slots by
 * replica (the board), and a sequence diagram. If the run violated a safety rule, a button jumps to that step.
 */
import { useComputed, useSignal } from '@preact/signals';
import { Button } from '../ui/controls.js';
import { formatTime } from '../ui/format.js';
import { BoardView } from './board-view.js';
import { SequenceDiagram } from './sequence-diagram.js';
import { PlayerButtons, usePlayer } from './player.js';
import { describeStep } from './step-text.js';
import { boardAt, type Trace } from './trace.js';

const STEP_MS = 350;
/** How many steps before the present one are listed. */
const LISTED_STEPS = 12;
/** How many of the latest steps are passed to the sequence diagram. */
const DIAGRAM_STEPS = 200;

interface TraceProps {
  readonly trace: Trace;
  /** The label of the button that closes the player. */
  readonly closeLabel?: string;
  readonly onClose: () => void;
}

export function TraceView({ trace, closeLabel = 'Back to the live cluster', onClose }: TraceProps) {
  const { steps, violationPosition } = trace;
  // The position is the number of steps played so far. It starts at 0, with autoplay off.
  const player = usePlayer(0, steps.length, false, () => STEP_MS);
  // The board column whose details are shown. Empty selects the latest slot.
  const selected = useSignal('');
  const { position } = player;
  const board = useComputed(() => boardAt(trace, position.value));
  const currentStep = steps[position.value - 1];
  const seekMessage = (direction: 1 | -1): void => {
    let next = position.value + direction;
    while (next > 0 && next < steps.length && steps[next - 1]?.type !== 'message') next += direction;
    player.seek(next);
  };
  return (
    <section class="trace" aria-label="Simulator trace">
      <header class="title">
        <h1>
          {trace.scenario}, seed {trace.seed}
        </h1>
        <Button class="quiet" onClick={onClose}>
          {closeLabel}
        </Button>
      </header>
      <p class={violationPosition === null ? 'help' : 'problem'}>
        {violationPosition === null
          ? 'No rule was violated.'
          : describeStep(steps[violationPosition - 1] ?? { type: 'verdict', at: 0 })}
      </p>
      <PlayerButtons player={player} />
      <div class="actions">
        <Button onClick={() => seekMessage(-1)}>Previous message</Button>
        <Button onClick={() => seekMessage(1)}>Next message</Button>
        {violationPosition !== null && (
          <Button class="primary" onClick={() => player.seek(violationPosition)}>
            Jump to the violation
          </Button>
        )}
      </div>
      <ol class="log" aria-live="polite">
        {steps.slice(Math.max(0, position.value - LISTED_STEPS), position.value).map((step, i, shown) => (
          <li
            key={position.value - shown.length + i}
            class={`${step.type} ${step === currentStep ? 'now' : ''}`}
          >
            <time>{formatTime(step.at)}</time> {describeStep(step)}
          </li>
        ))}
      </ol>
      <BoardView
        board={board.value}
        selected={selected}
        version={position.value}
        active={currentStep?.replica ?? currentStep?.to ?? 0}
      />
      <SequenceDiagram
        ids={trace.replicas}
        steps={steps.slice(Math.max(0, position.value - DIAGRAM_STEPS), position.value)}
      />
    </section>
  );
}
