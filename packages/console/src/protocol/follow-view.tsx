/** Traces one client request through the replicas, and replays it in slow motion after it has happened. */
import { useSignal } from '@preact/signals';
import { useEffect, useLayoutEffect, useRef } from 'preact/hooks';
import { Button } from '../ui/controls.js';
import { Help } from '../ui/text.js';
import { shortTime } from '../ui/format.js';
import { Arrows, LaneNames } from '../ui/lanes.js';
import { onSteps } from '../state/live-steps.js';
import { PlayerButtons, usePlayer } from './player.js';
import type { Step } from './step.js';
import { stepSentence } from './step-text.js';
import { startsClientRequest, isOver, type Scene, traceRequest } from './request-trace.js';

const SCENE_MS = 1_100;
const STEPS_KEPT = 4_000;
/** Under load, not every request is reported. After this time, any other request is shown instead. */
const WANTED_MS = 3_000;
/** How long a request is followed before giving up: a replica may be down, or its disk may hang. */
const FOLLOWED_MS = 60_000;

interface FollowViewProps {
  /** The replicas, for the lanes. */
  readonly ids: readonly number[];
  /** The key of the request to follow; empty: any. */
  readonly wanted: string;
  readonly onClose: () => void;
}

export function FollowView({ ids, wanted, onClose }: FollowViewProps) {
  const scenes = useSignal<readonly Scene[]>([]);
  // Subscribe before the first paint, because the request may have been sent at the moment this view was opened.
  useLayoutEffect(() => {
    const steps: Step[] = [];
    const anyFromMs = performance.now() + (wanted === '' ? 0 : WANTED_MS);
    let request = '';
    const stop = onSteps((news) => {
      steps.push(...news);
      if (steps.length > STEPS_KEPT) steps.splice(0, steps.length - STEPS_KEPT);
      const isWanted = (step: Step): boolean =>
        startsClientRequest(step) && (step.key === wanted || performance.now() >= anyFromMs);
      if (request === '') request = news.find(isWanted)?.request ?? '';
      if (request === '') return;
      scenes.value = traceRequest(steps, request, ids);
      const began = scenes.value[0]?.step.at ?? 0;
      if (isOver(scenes.value, ids) || (news.at(-1)?.at ?? 0) > began + FOLLOWED_MS) stop();
    });
    return stop;
  }, []);
  return (
    <section class="request-trace" aria-label="One request, step by step">
      <header>
        <h2>
          {scenes.value.length === 0 ? 'Waiting for the next put or read…' : 'One request, step by step'}
        </h2>
        <Button class="quiet" onClick={onClose}>
          Close
        </Button>
      </header>
      {scenes.value.length === 0 ? (
        <Help>
          The request can come from any client: this page, kvctl or an application. Its steps are replayed in
          slow motion, in the order in which they happened.
        </Help>
      ) : (
        <Story scenes={scenes.value} ids={ids} />
      )}
    </section>
  );
}

function Story({ scenes, ids }: { readonly scenes: readonly Scene[]; readonly ids: readonly number[] }) {
  const player = usePlayer(1, scenes.length, true, () => SCENE_MS);
  const list = useRef<HTMLOListElement>(null);
  const at = player.at.value;
  const before = useRef(scenes);
  // Steps that are reported late are inserted at their place, while the view stays at the same step.
  useLayoutEffect(() => {
    const shown = before.current[player.at.value - 1]?.step;
    before.current = scenes;
    const place = scenes.findIndex(({ step }) => step === shown);
    if (place >= 0) player.at.value = place + 1;
  }, [scenes]);
  useEffect(() => {
    const place = list.current;
    if (place !== null) place.scrollTop = place.scrollHeight;
  }, [at]);
  const lanes = [0, ...ids];
  const began = scenes[0]?.step.at ?? 0;
  return (
    <>
      <PlayerButtons player={player} />
      <div class="timeline">
        <LaneNames ids={lanes} height={24} baseline={16} />
        <ol ref={list} tabIndex={0} aria-label="Steps">
          {scenes.slice(0, at).map((scene, i) => (
            <li key={i} class={`${scene.step.type} ${i === at - 1 ? 'now' : ''}`}>
              <Arrows ids={lanes} from={scene.from} to={scene.to} />
              <time>{shortTime(scene.step.at - began)}</time>
              <p>
                {stepSentence(scene.step)}
                {scene.step.untold === true ? ' Its cause is not shown, because a report was lost.' : ''}
              </p>
            </li>
          ))}
        </ol>
      </div>
    </>
  );
}
