/**
 * Keeps the console's protocol board up to date. The board (board.ts) is a table of log slots and elections by replica,
 * built from the protocol events (steps) that the replicas stream. The subscriptions start when this module is
 * imported, and continue while other views are open, so that no election is missed.
 */
import { effect, signal } from '@preact/signals';
import { connection, replicas } from '../state/cluster.js';
import { onSteps, pastElections } from '../state/live-steps.js';
import { isAdmin } from '../state/session.js';
import { backfill } from './backfill.js';
import { Board } from './board.js';
import type { Step } from './step.js';

export const board = new Board();
/** The latest steps, for the sequence diagram. */
export const recentSteps: Step[] = [];
const RECENT_MAX = 1_000;
/** Changes when the board has to be drawn again. */
export const version = signal(0);
/** While this is true, the display is frozen. Steps that arrive in the meantime are buffered and applied afterward. */
export const isFrozen = signal(false);

/** The id of the pending animation frame, or 0. It limits rendering to once per frame. */
let frame = 0;
const scheduleRender = (): void => {
  frame ||= requestAnimationFrame(() => {
    frame = 0;
    version.value += 1;
  });
};

const BUFFERED_STEPS_MAX = 20_000;
let bufferedSteps: Step[] = [];

onSteps((steps) => {
  bufferedSteps.push(...steps);
  if (!isFrozen.value) applyBufferedSteps();
  else if (bufferedSteps.length > BUFFERED_STEPS_MAX)
    bufferedSteps = bufferedSteps.slice(-BUFFERED_STEPS_MAX);
});

effect(() => {
  if (!isFrozen.value) applyBufferedSteps();
});

effect(() => {
  for (const step of pastElections.value) board.backfillElection(step);
  scheduleRender();
});

function applyBufferedSteps(): void {
  for (const step of bufferedSteps) board.apply(step);
  recentSteps.push(...bufferedSteps.slice(-RECENT_MAX));
  recentSteps.splice(0, recentSteps.length - RECENT_MAX);
  bufferedSteps = [];
  scheduleRender();
}

effect(() => {
  for (const { id, lastEvent, silent } of replicas.value.values()) {
    const row = board.row(id);
    row.leader = silent ? 0 : (lastEvent.status?.leader ?? 0);
    row.stopped = silent;
  }
  scheduleRender();
});

effect(() => {
  // After each connection, load the recent slots that the stream did not deliver.
  if (connection.value === 'open' && isAdmin.value) void backfill(board).then(scheduleRender);
});
