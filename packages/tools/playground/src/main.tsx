/**
 * The entry point and page layout of the playground, a web page for learning Paxos. A player controls a simulated
 * cluster with *moves*, such as delivering a message or killing a replica, and may disable one Paxos rule to see what
 * breaks. A *run* is a list of moves, and `game.views[n]` is what the page shows after n of them.
 *
 * The page can also show a *trace*, the recording of a run of the `kvd-sim` simulator. session.ts holds the page's
 * state.
 */
import { DisksView, Tooltip, SequenceDiagram, PlayerButtons, ThemeButton, TraceView } from '@kvd/console';
import { useSignal } from '@preact/signals';
import { render } from 'preact';
import { useEffect } from 'preact/hooks';
import { describeClient } from './clients.js';
import { EXERCISES } from './exercises.js';
import type { GameSnapshot } from './game.js';
import { type PlaygroundRun, CLUSTER_SIZES } from './link.js';
import { MessagesView, ReplicasView, RingView } from './ring-view.js';
import {
  playbackPosition,
  startRun,
  move,
  openLink,
  openTrace,
  playing,
  errorMessage,
  type DisplayedRun,
  displayedRun,
  trace,
} from './session.js';

/** Milliseconds per move during playback. */
const MOVE_MS_BY_SPEED = { slow: 2_400, normal: 1_200, fast: 300 };
/** The number of recent moves that are described in text. */
const NARRATED_MOVES = 4;

function Page() {
  // Puts the form's seed and scenario in the URL fragment. The `hashchange` listener then runs that simulation.
  const onSeed = (event: SubmitEvent): void => {
    event.preventDefault();
    const form = event.target as HTMLFormElement;
    location.hash = new URLSearchParams([...new FormData(form)] as string[][]).toString();
  };
  return (
    <main class="learn">
      <header class="title">
        <h1>Break Paxos</h1>
        <ThemeButton />
        <p class="help">
          These replicas run kvd's own code. They keep one log, and must never choose two values for the same
          slot. You control the network and the crashes. The URL of this page records your run.
        </p>
      </header>
      <div role="alert">{errorMessage.value !== '' && <p class="problem">{errorMessage}</p>}</div>
      {trace.value === null ? (
        displayedRun.value !== null && <GameView {...displayedRun.value} />
      ) : (
        <TraceView
          key={trace.value.name}
          trace={trace.value}
          closeLabel="Back to the playground"
          onClose={() => (trace.value = null)}
        />
      )}
      <form class="actions" onSubmit={onSeed}>
        <label>
          A run of <code>kvd-sim</code>: seed <input name="seed" size={8} inputMode="numeric" required />
        </label>
        <label>
          scenario <input name="scenario" size={14} placeholder="any" />
        </label>
        <button type="submit">Open</button>
        <label>
          or its trace file{' '}
          <input type="file" onChange={({ currentTarget: { files } }) => files?.[0] && openTrace(files[0])} />
        </label>
      </form>
      <Tooltip />
    </main>
  );
}

/** `correct` is the same run replayed with all rules enabled, for comparison after a safety violation. */
function GameView({ run, game, correct }: DisplayedRun) {
  const moveMs = useSignal(MOVE_MS_BY_SPEED.normal);
  const view = game.views[playbackPosition.value] as GameSnapshot;
  const isAtEnd = playbackPosition.value === run.moves.length;
  useEffect(() => {
    if (!playing.value) return undefined;
    // Playback steps through the recorded moves. After the last one, it keeps delivering the oldest message (the move
    // `next`) until a safety violation occurs.
    const timer = setTimeout(() => {
      if (!isAtEnd) playbackPosition.value += 1;
      else if (view.verdict === null) move('next');
      else playing.value = false;
    }, moveMs.value);
    return () => clearTimeout(timer);
  }, [playing.value, view]);
  const seek = (to: number): void => {
    playing.value = false;
    if (isAtEnd && to > playbackPosition.value) move('next');
    else playbackPosition.value = Math.max(0, to);
  };
  // `verdict` describes the safety violation, or is null if there is none.
  const correctView = view.verdict === null ? undefined : correct?.views[playbackPosition.value];
  const correctClients = correctView?.clients.map(describeClient);
  return (
    <>
      <Rules run={run} />
      <PlayerButtons
        player={{ position: playbackPosition, last: run.moves.length, playing, isOpenEnded: true, seek }}
      />
      <div class="actions">
        <button type="button" onClick={() => move('wait')}>
          Advance time
        </button>
        <button type="button" aria-pressed={view.showsHeartbeats} onClick={() => move('heartbeats')}>
          {view.showsHeartbeats ? 'Hide' : 'Show'} heartbeats
        </button>
        <select
          aria-label="Speed"
          value={moveMs.value}
          onChange={({ currentTarget }) => (moveMs.value = Number(currentTarget.value))}
        >
          {Object.entries(MOVE_MS_BY_SPEED).map(([name, ms]) => (
            <option key={name} value={ms}>
              {name}
            </option>
          ))}
        </select>
      </div>
      <div class="columns">
        <div class="learn">
          <RingView view={view} />
          <ReplicasView view={view} />
          <MessagesView view={view} />
        </div>
        <div class="learn">
          <div class="moment" aria-live="polite">
            {game.views
              .slice(0, playbackPosition.value + 1)
              .slice(-NARRATED_MOVES)
              .map((each) => (
                <p key={game.views.indexOf(each)} class={each === view ? 'sentence' : 'why'}>
                  {each.narration.join(' ')}
                </p>
              ))}
            {view.verdict !== null && (
              <p class="problem">
                <b>Safety violation. {view.verdict}</b> {EXERCISES[run.broken]?.explanation}
              </p>
            )}
          </div>
          <DisksView now={view} before={game.views[playbackPosition.value - 1]} />
          {correctView && <DisksView now={correctView} before={view} title="The same moves with the rule" />}
          <ul class="clients">
            {view.clients.map(describeClient).map((client, index) => (
              <li key={index}>
                {client}{' '}
                {correctClients && correctClients[index] !== client && (
                  <i>With the rule: {correctClients[index]}</i>
                )}
              </li>
            ))}
          </ul>
          <SequenceDiagram ids={view.replicas.map(({ id }) => id)} steps={view.steps} />
        </div>
      </div>
    </>
  );
}

/** Selects the cluster size and the rule to disable, and shows that rule's exercise. */
function Rules({ run: { replicas, broken } }: { readonly run: PlaygroundRun }) {
  // `broken` names the disabled rule; it is empty if all rules are enabled.
  const exercise = EXERCISES[broken];
  const disableRule = (name: string): void =>
    startRun({ replicas: EXERCISES[name]?.replicas ?? replicas, broken: name, moves: [] });
  return (
    <section aria-label="Rules">
      <div class="actions">
        <select
          aria-label="Cluster size"
          value={replicas}
          onChange={({ currentTarget }) =>
            startRun({ replicas: Number(currentTarget.value), broken, moves: [] })
          }
        >
          {CLUSTER_SIZES.map((size) => (
            <option key={size} value={size}>
              {size} replicas
            </option>
          ))}
        </select>
        <select
          aria-label="Disable a rule"
          value={broken}
          onChange={({ currentTarget }) => disableRule(currentTarget.value)}
        >
          <option value="">Disable a rule… (all are enabled)</option>
          {Object.entries(EXERCISES).map(([name, { rule }], index) => (
            <option key={name} value={name}>
              {index + 1}. {rule}
            </option>
          ))}
        </select>
        <button type="button" onClick={() => startRun({ replicas, broken, moves: [] })}>
          Start over
        </button>
        {exercise && (
          <button
            type="button"
            onClick={() =>
              // `true` starts playback at once.
              startRun({ replicas: exercise.replicas, broken, moves: exercise.solution.split(' ') }, true)
            }
          >
            Show me
          </button>
        )}
      </div>
      {exercise && (
        <details key={broken} class="callout">
          <summary>
            <b>Rule disabled.</b> {exercise.faultyBehavior} <u>Hint</u>
          </summary>
          {exercise.hint}
        </details>
      )}
    </section>
  );
}

addEventListener('hashchange', openLink);
openLink();
render(<Page />, document.body);
