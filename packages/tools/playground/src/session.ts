/**
 * The state of the playground page, and how moves and the URL update it.
 *
 * A player controls a simulated cluster (a `Game`) with *moves*, such as `kill.2`. A *run* is the cluster size, the
 * disabled Paxos rule (`broken`) and the list of moves. Runs are deterministic, so the URL fragment stores one, and
 * going back replays it. `game.views[n]` is the state after n moves; its `verdict` describes a safety violation, if
 * any.
 */
import { readTrace, type Trace } from '@kvd/console';
import { fsErrorReason } from '@kvd/store-protocol';
import { planOf, simulate } from '@kvd/sim';
import { batch, effect, signal } from '@preact/signals';
import type { Game, GameSnapshot } from './game.js';
import { linkOf, outcomeOf, replayRun, type PlaygroundRun, parseRun } from './link.js';

/** The release version, substituted by the bundler. */
declare const VERSION: string;

export interface DisplayedRun {
  readonly run: PlaygroundRun;
  readonly game: Game;
  /** The same moves replayed with all rules enabled. Set once the disabled rule has caused a violation. */
  readonly correct: Game | null;
}

export const displayedRun = signal<DisplayedRun | null>(null);
/** The playback position: the number of moves shown. */
export const playbackPosition = signal(0);
export const playing = signal(false);
/** The recording of a run of the `kvd-sim` simulator. If set, it is shown instead of the game. */
export const trace = signal<Trace | null>(null);
export const errorMessage = signal('');

let queue = Promise.resolve();

/** Runs state changes one at a time, so that no move is lost when the player clicks quickly. */
function enqueueChange(errorPrefix: string, change: () => Promise<void>): void {
  queue = queue
    .then(change)
    .catch((error: unknown) => void (errorMessage.value = `${errorPrefix}: ${fsErrorReason(error)}.`));
}

/** Displays a game after `position` moves. If it ends in a violation, also replays it with no rule disabled. */
async function show(run: PlaygroundRun, game: Game, position = run.moves.length): Promise<void> {
  const correct = game.views.at(-1)?.verdict ? await replayRun({ ...run, broken: '' }) : null;
  batch(() => {
    displayedRun.value = { run, game, correct };
    playbackPosition.value = position;
    trace.value = null;
    errorMessage.value = '';
  });
}

/** Starts a run. If `autoplay` is true, it is played back move by move. */
export function startRun(run: PlaygroundRun, autoplay = false): void {
  enqueueChange('Cannot start this run', async () => {
    await show(run, await replayRun(run), 0);
    playing.value = autoplay;
  });
}

/**
 * Makes a move at the current playback position. Any later moves are discarded, and the run is replayed from the start.
 */
export function move(name: string): void {
  enqueueChange('This move failed', async () => {
    if (displayedRun.value === null) return;
    const { run, game } = displayedRun.value;
    const moves = run.moves.slice(0, playbackPosition.value);
    const isAtEnd = moves.length === run.moves.length;
    const continuedGame = isAtEnd ? game : await replayRun({ ...run, moves });
    const { inFlight } = await continuedGame.play(name);
    // The move `next` delivers the oldest message. Stop playback if it only let time pass ("N ms pass") and there is
    // still nothing to deliver.
    if (name === 'next') {
      const hasNothingToDeliver = inFlight.every(({ isHeld }) => isHeld);
      const onlyTimePassed = /ms pass/.test(continuedGame.views.at(-1)?.narration[0] ?? '');
      if (hasNothingToDeliver && onlyTimePassed) playing.value = false;
    }
    await show({ ...run, moves: [...moves, name] }, continuedGame);
  });
}

export function openTrace(file: File): void {
  enqueueChange(`Cannot open ${file.name}`, async () => {
    trace.value = readTrace(await file.text(), file.name);
  });
}

/** Loads and shows the run that the URL describes. */
export function openLink(): void {
  const link = new URLSearchParams(location.hash.slice(1));
  enqueueChange('Cannot open this link', async () => {
    // Show the default run first, so that the page has a game to fall back on.
    if (displayedRun.value === null) {
      const defaultRun = parseRun(new URLSearchParams());
      await show(defaultRun, await replayRun(defaultRun));
    }
    const seed = link.get('seed');
    if (seed === null) await showLinkedGame(link);
    else await showSimulation(link, seed);
  });
}

/** Replays the moves in the link, and warns if the result differs from the `outcome` that the link recorded. */
async function showLinkedGame(link: URLSearchParams): Promise<void> {
  const run = parseRun(link);
  const game = await replayRun(run);
  await show(run, game);
  if (link.has('outcome') && link.get('outcome') !== outcomeOf(game.views.at(-1) as GameSnapshot))
    errorMessage.value = `This run ends differently than when the link was created. The link is from kvd ${link.get('version')}; this is kvd ${VERSION}.`;
}

/** Runs the simulator with the link's seed, and optionally its cluster size and scenario, and shows the trace. */
async function showSimulation(link: URLSearchParams, seed: string): Promise<void> {
  if (!/^\d+$/.test(seed)) throw new Error('the seed must be a non-negative integer');
  const plan = planOf(Number(seed), Number(link.get('replicas')) || null, link.get('scenario') || null);
  const { recording = [] } = await simulate(plan, { record: true });
  trace.value = readTrace(recording.map((line) => JSON.stringify(line)).join('\n'), link.toString());
  history.replaceState(null, '', `#${link.toString()}`);
}

// Keeps the URL in step with the playback position, so that it can be shared at any time.
effect(() => {
  const view = displayedRun.value?.game.views[playbackPosition.value];
  if (displayedRun.value === null || view === undefined || trace.value !== null) return;
  const { run } = displayedRun.value;
  const shownRun = { ...run, moves: run.moves.slice(0, playbackPosition.value) };
  history.replaceState(null, '', `#${linkOf(shownRun, VERSION, view).toString()}`);
  const { chosen, verdict } = view;
  // Exposed for browser tests.
  Object.assign(window, {
    playground: { chosen, broken: run.broken || null, verdict, steps: playbackPosition.value },
  });
});
