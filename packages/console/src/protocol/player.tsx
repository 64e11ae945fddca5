/** Plays a list of steps: forwards and back, one at a time or by itself. */
import { type Signal, useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { Button } from '../parts/basics.js';

export interface Player {
  /** How many steps are shown. */
  readonly at: Signal<number>;
  readonly playing: Signal<boolean>;
  readonly go: (at: number) => void;
}

export function usePlayer(length: number, stepMs: number, begins: boolean): Player {
  const at = useSignal(begins ? 1 : 0);
  const playing = useSignal(begins);
  const isWaiting = at.value < length;
  useEffect(() => {
    if (!playing.value || !isWaiting) return undefined;
    const timer = setTimeout(() => {
      at.value += 1;
    }, stepMs);
    return () => clearTimeout(timer);
  }, [playing.value, isWaiting, at.value, stepMs]);
  const go = (to: number): void => {
    playing.value = false;
    at.value = Math.min(length, Math.max(0, to));
  };
  return { at, playing, go };
}

export function PlayerButtons({ player, length }: { readonly player: Player; readonly length: number }) {
  const { at, playing, go } = player;
  const isAtEnd = at.value >= length;
  const onKey = (event: KeyboardEvent): void => {
    const moves: Readonly<Record<string, number>> = { ArrowLeft: -1, ArrowRight: 1 };
    const move = moves[event.key];
    if (move === undefined || event.target instanceof HTMLInputElement) return;
    event.preventDefault();
    go(at.value + move);
  };
  return (
    <div class="player" role="group" aria-label="Steps" onKeyDown={onKey}>
      <Button title="To the beginning" onClick={() => go(0)}>
        |◀
      </Button>
      <Button title="A step back (arrow left)" disabled={at.value === 0} onClick={() => go(at.value - 1)}>
        ◀ back
      </Button>
      <Button
        class="main"
        onClick={() => {
          playing.value = isAtEnd || !playing.value;
          if (isAtEnd) at.value = 0;
        }}
      >
        {isAtEnd ? 'Play again' : playing.value ? 'Pause' : 'Play'}
      </Button>
      <Button title="A step on (arrow right)" disabled={at.value >= length} onClick={() => go(at.value + 1)}>
        next ▶
      </Button>
      <Button title="To the end" onClick={() => go(length)}>
        ▶|
      </Button>
      <input
        type="range"
        aria-label="Place in the steps"
        min={0}
        max={length}
        value={at.value}
        onInput={({ currentTarget }) => go(Number(currentTarget.value))}
      />
      <span class="help">
        {at.value} of {length}
      </span>
    </div>
  );
}
