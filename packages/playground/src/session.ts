/** What the page shows, and how moves and the address change it. */
import { readTrace, type Trace } from '@kvd/console';
import { reasonOf } from '@kvd/protocol';
import { planOf, simulate } from '@kvd/sim';
import { batch, effect, signal } from '@preact/signals';
import type { Game, View } from './game.js';
import { linkOf, outcomeOf, played, type Run, runIn } from './link.js';

/** The bundler puts the release here. */
declare const VERSION: string;

export interface Shown {
  readonly run: Run;
  readonly game: Game;
  /** The same moves with all rules, once the broken one has done harm. */
  readonly correct: Game | null;
}

export const shown = signal<Shown | null>(null);
/** How many of the moves are shown. */
export const at = signal(0);
export const playing = signal(false);
/** A run of kvd-sim, which is shown instead. */
export const trace = signal<Trace | null>(null);
export const problem = signal('');

let queue = Promise.resolve();

/** Changes take their turn, so a quick player loses no move. */
function inTurn(failure: string, change: () => Promise<void>): void {
  queue = queue
    .then(change)
    .catch((error: unknown) => void (problem.value = `${failure}: ${reasonOf(error)}.`));
}

async function show(run: Run, game: Game, position = run.moves.length): Promise<void> {
  const correct = game.views.at(-1)?.verdict ? await played({ ...run, broken: '' }) : null;
  batch(() => {
    shown.value = { run, game, correct };
    at.value = position;
    trace.value = null;
    problem.value = '';
  });
}

/** With `plays` it is shown move by move. */
export function begin(run: Run, plays = false): void {
  inTurn('This cannot be played', async () => {
    await show(run, await played(run), 0);
    playing.value = plays;
  });
}

/** Makes a move at the place that is shown. Moves behind it are forgotten, and the run is made again from its start. */
export function move(name: string): void {
  inTurn('This move failed', async () => {
    if (shown.value === null) return;
    const { run, game } = shown.value;
    const moves = run.moves.slice(0, at.value);
    const next = moves.length === run.moves.length ? game : await played({ ...run, moves });
    const { letters } = await next.play(name);
    if (
      name === 'next' &&
      letters.every(({ isHeld }) => isHeld) &&
      /ms pass/.test(next.views.at(-1)?.told[0] ?? '')
    )
      playing.value = false;
    await show({ ...run, moves: [...moves, name] }, next);
  });
}

export function openTrace(file: File): void {
  inTurn(`${file.name} cannot be played`, async () => {
    trace.value = readTrace(await file.text(), file.name);
  });
}

/** Shows what the address says. */
export function openLink(): void {
  const link = new URLSearchParams(location.hash.slice(1));
  inTurn('This link cannot be played', async () => {
    const seed = link.get('seed');
    if (shown.value === null)
      await show(runIn(new URLSearchParams()), await played(runIn(new URLSearchParams())));
    if (seed !== null) {
      if (!/^\d+$/.test(seed)) throw new Error('a seed is a whole number');
      const plan = planOf(Number(seed), Number(link.get('replicas')) || null, link.get('scenario') || null);
      const { recording = [] } = await simulate(plan, { records: true });
      trace.value = readTrace(recording.map((line) => JSON.stringify(line)).join('\n'), link.toString());
      history.replaceState(null, '', `#${link.toString()}`);
      return;
    }
    const run = runIn(link);
    const game = await played(run);
    await show(run, game);
    if (link.has('outcome') && link.get('outcome') !== outcomeOf(game.views.at(-1) as View))
      problem.value = `This run ends differently than it did for whoever made the link. That was with kvd ${link.get('version')}; this is ${VERSION}.`;
  });
}

effect(() => {
  const view = shown.value?.game.views[at.value];
  if (shown.value === null || view === undefined || trace.value !== null) return;
  const { run } = shown.value;
  history.replaceState(
    null,
    '',
    `#${linkOf({ ...run, moves: run.moves.slice(0, at.value) }, VERSION, view).toString()}`,
  );
  const { chosen, verdict } = view;
  Object.assign(window, { playground: { chosen, broken: run.broken || null, verdict, steps: at.value } });
});
