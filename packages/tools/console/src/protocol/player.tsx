/**
 * Playback controls for the console's lessons and protocol traces: back, next, autoplay and a slider. The player holds
 * only a position. The caller decides what to show there.
 */
import { type Signal, useSignal } from '@preact/signals';
import { useEffect } from 'preact/hooks';
import { Button } from '../ui/controls.js';

export interface Player {
  /** The current position, from 0 to `last`. */
  readonly position: Signal<number>;
  readonly last: number;
  readonly playing: Signal<boolean>;
  /** True if stepping past `last` produces new steps, as in a running simulation, so playback has no end. */
  readonly isOpenEnded?: boolean;
  /** Jumps to a position and pauses there. */
  readonly seek: (position: number) => void;
}

/**
 * Creates a player that starts at position `first`. `dwellMs` returns how long autoplay stays at a position, or null to
 * wait until the user advances.
 */
export function usePlayer(
  first: number,
  last: number,
  autoplay: boolean,
  dwellMs: (position: number) => number | null,
): Player {
  const position = useSignal(first);
  const playing = useSignal(autoplay);
  const ms = playing.value && position.value < last ? dwellMs(position.value) : null;
  useEffect(() => {
    if (ms === null) return undefined;
    const timer = setTimeout(() => (position.value += 1), ms);
    return () => clearTimeout(timer);
  }, [position.value, ms]);
  const seek = (to: number): void => {
    playing.value = false;
    position.value = Math.min(last, Math.max(0, to));
  };
  return { position, last, playing, seek };
}

interface StepButtonsProps {
  readonly player: Player;
  /** The titles of the buttons. */
  readonly previousTitle: string;
  readonly nextTitle: string;
}

export function StepButtons({
  player: { position, last, playing, isOpenEnded, seek },
  previousTitle,
  nextTitle,
}: StepButtonsProps) {
  const isAtEnd = position.value >= last && !isOpenEnded;
  const play = (): void => {
    playing.value = isAtEnd || !playing.value;
    if (isAtEnd) position.value = 0;
  };
  return (
    <>
      <Button
        title={`${previousTitle} (left arrow key)`}
        disabled={position.value === 0}
        onClick={() => seek(position.value - 1)}
      >
        ◀ back
      </Button>
      <Button class="primary" onClick={play}>
        {isAtEnd ? 'Play again' : playing.value ? 'Pause' : 'Play'}
      </Button>
      <Button
        title={`${nextTitle} (right arrow key)`}
        disabled={isAtEnd}
        onClick={() => seek(position.value + 1)}
      >
        next ▶
      </Button>
    </>
  );
}

/** Maps the left and right arrow keys to -1 and 1. Returns undefined for other keys. */
export function directionOf({ key }: KeyboardEvent): number | undefined {
  return { ArrowLeft: -1, ArrowRight: 1 }[key];
}

/** The full control bar: `StepButtons`, plus jumps to both ends, a slider and arrow keys. */
export function PlayerButtons({ player }: { readonly player: Player }) {
  const { position, last, seek } = player;
  const onKey = (event: KeyboardEvent): void => {
    const move = directionOf(event);
    if (move === undefined || event.target instanceof HTMLInputElement) return;
    event.preventDefault();
    seek(position.value + move);
  };
  return (
    <div class="player" role="group" aria-label="Steps" onKeyDown={onKey}>
      <Button title="First step" onClick={() => seek(0)}>
        |◀
      </Button>
      <StepButtons player={player} previousTitle="Previous step" nextTitle="Next step" />
      <Button title="Last step" onClick={() => seek(last)}>
        ▶|
      </Button>
      <input
        type="range"
        aria-label="Playback position"
        min={0}
        max={last}
        value={position.value}
        onInput={({ currentTarget }) => seek(Number(currentTarget.value))}
      />
      <span class="help">
        {position.value} of {last}
      </span>
    </div>
  );
}
