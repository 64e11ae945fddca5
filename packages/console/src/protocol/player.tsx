/** Playback controls for a list of steps: forward and backward, single-stepping or autoplay. */
import { type Signal, useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { Button } from '../ui/controls.js';

export interface Player {
  /** The current position, from 0 to `last`. */
  readonly at: Signal<number>;
  readonly last: number;
  readonly playing: Signal<boolean>;
  /** True if the player generates further steps beyond the last one. */
  readonly goesOn?: boolean;
  /** Jumps to a position and pauses there. */
  readonly go: (at: number) => void;
}

/** @param stayMs how long autoplay stays at a position, or null to wait until the user advances it */
export function usePlayer(
  first: number,
  last: number,
  plays: boolean,
  stayMs: (at: number) => number | null,
): Player {
  const at = useSignal(first);
  const playing = useSignal(plays);
  const ms = playing.value && at.value < last ? stayMs(at.value) : null;
  useEffect(() => {
    if (ms === null) return undefined;
    const timer = setTimeout(() => (at.value += 1), ms);
    return () => clearTimeout(timer);
  }, [at.value, ms]);
  const go = (to: number): void => {
    playing.value = false;
    at.value = Math.min(last, Math.max(0, to));
  };
  return { at, last, playing, go };
}

interface StepButtonsProps {
  readonly player: Player;
  /** The titles of the buttons. */
  readonly back: string;
  readonly on: string;
}

export function StepButtons({ player: { at, last, playing, goesOn, go }, back, on }: StepButtonsProps) {
  const isAtEnd = at.value >= last && !goesOn;
  const play = (): void => {
    playing.value = isAtEnd || !playing.value;
    if (isAtEnd) at.value = 0;
  };
  return (
    <>
      <Button title={`${back} (left arrow key)`} disabled={at.value === 0} onClick={() => go(at.value - 1)}>
        ◀ back
      </Button>
      <Button class="primary" onClick={play}>
        {isAtEnd ? 'Play again' : playing.value ? 'Pause' : 'Play'}
      </Button>
      <Button title={`${on} (right arrow key)`} disabled={isAtEnd} onClick={() => go(at.value + 1)}>
        next ▶
      </Button>
    </>
  );
}

/** Maps the left and right arrow keys to -1 and 1. Returns undefined for other keys. */
export function directionOf({ key }: KeyboardEvent): number | undefined {
  return { ArrowLeft: -1, ArrowRight: 1 }[key];
}

export function PlayerButtons({ player }: { readonly player: Player }) {
  const { at, last, go } = player;
  const onKey = (event: KeyboardEvent): void => {
    const move = directionOf(event);
    if (move === undefined || event.target instanceof HTMLInputElement) return;
    event.preventDefault();
    go(at.value + move);
  };
  return (
    <div class="player" role="group" aria-label="Steps" onKeyDown={onKey}>
      <Button title="First step" onClick={() => go(0)}>
        |◀
      </Button>
      <StepButtons player={player} back="Previous step" on="Next step" />
      <Button title="Last step" onClick={() => go(last)}>
        ▶|
      </Button>
      <input
        type="range"
        aria-label="Playback position"
        min={0}
        max={last}
        value={at.value}
        onInput={({ currentTarget }) => go(Number(currentTarget.value))}
      />
      <span class="help">
        {at.value} of {last}
      </span>
    </div>
  );
}
