/**
 * The trace player: shows the board as it was at each step, forward and backward, up to the point where an invariant
 * was violated.
 */
import { useComputed, useSignal } from '@preact/signals';
import { Button } from '../ui/controls.js';
import { clock } from '../ui/format.js';
import { BoardView } from './board-view.js';
import { SequenceDiagram } from './sequence-diagram.js';
import { PlayerButtons, usePlayer } from './player.js';
import { stepSentence } from './step-text.js';
import { boardAt, type Trace } from './trace.js';

const STEP_MS = 350;
/** How many steps before the present one are listed. */
const LISTED = 12;
const PICTURED = 200;

interface TraceProps {
  readonly trace: Trace;
  /** The label of the button that closes the player. */
  readonly closes?: string;
  readonly onClose: () => void;
}

export function TraceView({ trace, closes = 'Back to the live cluster', onClose }: TraceProps) {
  const { steps, violationPosition } = trace;
  const player = usePlayer(0, steps.length, false, () => STEP_MS);
  const picked = useSignal('');
  const { at } = player;
  const board = useComputed(() => boardAt(trace, at.value));
  const now = steps[at.value - 1];
  const toMessage = (direction: 1 | -1): void => {
    let next = at.value + direction;
    while (next > 0 && next < steps.length && steps[next - 1]?.type !== 'message') next += direction;
    player.go(next);
  };
  return (
    <section class="trace" aria-label="Simulator trace">
      <header class="title">
        <h1>
          {trace.scenario}, seed {trace.seed}
        </h1>
        <Button class="quiet" onClick={onClose}>
          {closes}
        </Button>
      </header>
      <p class={violationPosition === null ? 'help' : 'problem'}>
        {violationPosition === null
          ? 'No rule was violated.'
          : stepSentence(steps[violationPosition - 1] ?? { type: 'verdict', at: 0 })}
      </p>
      <PlayerButtons player={player} />
      <div class="actions">
        <Button onClick={() => toMessage(-1)}>Previous message</Button>
        <Button onClick={() => toMessage(1)}>Next message</Button>
        {violationPosition !== null && (
          <Button class="primary" onClick={() => player.go(violationPosition)}>
            Jump to the violation
          </Button>
        )}
      </div>
      <ol class="log" aria-live="polite">
        {steps.slice(Math.max(0, at.value - LISTED), at.value).map((step, i, shown) => (
          <li key={at.value - shown.length + i} class={`${step.type} ${step === now ? 'now' : ''}`}>
            <time>{clock(step.at)}</time> {stepSentence(step)}
          </li>
        ))}
      </ol>
      <BoardView
        board={board.value}
        picked={picked}
        version={at.value}
        active={now?.replica ?? now?.to ?? 0}
      />
      <SequenceDiagram ids={trace.replicas} steps={steps.slice(Math.max(0, at.value - PICTURED), at.value)} />
    </section>
  );
}
