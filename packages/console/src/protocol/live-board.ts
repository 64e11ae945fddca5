/**
 * The protocol board of the live cluster. It keeps updating while other views are open, so that no election is missed.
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
export const recent: Step[] = [];
const RECENT_MAX = 1_000;
/** Changes when the board has to be drawn again. */
export const version = signal(0);
/** While this is true, the display is frozen. Steps that arrive in the meantime are buffered and applied afterward. */
export const isFrozen = signal(false);

let frame = 0;
const draw = (): void => {
  frame ||= requestAnimationFrame(() => {
    frame = 0;
    version.value += 1;
  });
};

const BUFFERED_STEPS_MAX = 20_000;
let waiting: Step[] = [];

onSteps((steps) => {
  waiting.push(...steps);
  if (!isFrozen.value) add();
  else if (waiting.length > BUFFERED_STEPS_MAX) waiting = waiting.slice(-BUFFERED_STEPS_MAX);
});

effect(() => {
  if (!isFrozen.value) add();
});

effect(() => {
  for (const step of pastElections.value) board.rememberElection(step);
  draw();
});

function add(): void {
  for (const step of waiting) board.apply(step);
  recent.push(...waiting.slice(-RECENT_MAX));
  recent.splice(0, recent.length - RECENT_MAX);
  waiting = [];
  draw();
}

effect(() => {
  for (const { id, last, silent } of replicas.value.values()) {
    const row = board.row(id);
    row.leader = silent ? 0 : (last.status?.leader ?? 0);
    row.stopped = silent;
  }
  draw();
});

effect(() => {
  if (connection.value === 'open' && isAdmin.value) void backfill(board).then(draw);
});
