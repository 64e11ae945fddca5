/**
 * The console panel that follows one client request through the cluster. It listens to the steps that the replicas
 * report (protocol events such as "received", "proposed" and "applied"), waits for a matching request, and replays that
 * request's steps in slow motion. Each step is an arrow between lanes: one for the client and one for each replica.
 */
import { useSignal } from '@preact/signals';
import { useEffect, useLayoutEffect, useRef } from 'preact/hooks';
import { Button } from '../ui/controls.js';
import { HelpText } from '../ui/text.js';
import { formatLatency } from '../ui/format.js';
import { Arrows, LaneNames } from '../ui/lanes.js';
import { onSteps } from '../state/live-steps.js';
import { PlayerButtons, usePlayer } from './player.js';
import type { Step } from './step.js';
import { describeStep } from './step-text.js';
import { startsClientRequest, isTraceComplete, type TracedStep, traceRequest } from './request-trace.js';

const STEP_MS = 1_100;
const STEPS_MAX = 4_000;
/** How long to wait for a request on `requestKey` before following any request. Under load, some are not reported. */
const KEY_MATCH_TIMEOUT_MS = 3_000;
/** How long a request is followed before giving up: a replica may be down, or its disk may hang. */
const TRACE_TIMEOUT_MS = 60_000;

interface RequestTraceViewProps {
  /** The ids of the replicas. */
  readonly ids: readonly number[];
  /** The key of the request to follow; empty: any. */
  readonly requestKey: string;
  readonly onClose: () => void;
}

export function RequestTraceView({ ids, requestKey, onClose }: RequestTraceViewProps) {
  const tracedSteps = useSignal<readonly TracedStep[]>([]);
  // Subscribe before the first paint, because the request may have been sent at the moment this view was opened.
  useLayoutEffect(() => {
    const steps: Step[] = [];
    // From this time on, a request for any key matches.
    const matchAnyKeyFromMs = performance.now() + (requestKey === '' ? 0 : KEY_MATCH_TIMEOUT_MS);
    // The id of the request being followed. Empty until one matches.
    let request = '';
    const stop = onSteps((received) => {
      steps.push(...received);
      if (steps.length > STEPS_MAX) steps.splice(0, steps.length - STEPS_MAX);
      const isMatch = (step: Step): boolean =>
        startsClientRequest(step) && (step.key === requestKey || performance.now() >= matchAnyKeyFromMs);
      if (request === '') request = received.find(isMatch)?.request ?? '';
      if (request === '') return;
      tracedSteps.value = traceRequest(steps, request, ids);
      const startMs = tracedSteps.value[0]?.step.at ?? 0;
      if (isTraceComplete(tracedSteps.value, ids) || (received.at(-1)?.at ?? 0) > startMs + TRACE_TIMEOUT_MS)
        stop();
    });
    return stop;
  }, []);
  return (
    <section class="request-trace" aria-label="One request, step by step">
      <header>
        <h2>
          {tracedSteps.value.length === 0 ? 'Waiting for the next put or read…' : 'One request, step by step'}
        </h2>
        <Button class="quiet" onClick={onClose}>
          Close
        </Button>
      </header>
      {tracedSteps.value.length === 0 ? (
        <HelpText>
          The request can come from any client: this page, kvctl or an application. Its steps are replayed in
          slow motion, in the order in which they happened.
        </HelpText>
      ) : (
        <Timeline tracedSteps={tracedSteps.value} ids={ids} />
      )}
    </section>
  );
}

function Timeline({
  tracedSteps,
  ids,
}: {
  readonly tracedSteps: readonly TracedStep[];
  readonly ids: readonly number[];
}) {
  // The position is the number of steps shown. It starts at 1, with autoplay on.
  const player = usePlayer(1, tracedSteps.length, true, () => STEP_MS);
  const list = useRef<HTMLOListElement>(null);
  const at = player.position.value;
  const before = useRef(tracedSteps);
  // A step that is reported late is inserted in time order. Adjust the position to stay on the same current step.
  useLayoutEffect(() => {
    const shown = before.current[player.position.value - 1]?.step;
    before.current = tracedSteps;
    const position = tracedSteps.findIndex(({ step }) => step === shown);
    if (position >= 0) player.position.value = position + 1;
  }, [tracedSteps]);
  useEffect(() => {
    const position = list.current;
    if (position !== null) position.scrollTop = position.scrollHeight;
  }, [at]);
  // Lane 0 is the client.
  const lanes = [0, ...ids];
  const startMs = tracedSteps[0]?.step.at ?? 0;
  return (
    <>
      <PlayerButtons player={player} />
      <div class="timeline">
        <LaneNames ids={lanes} height={24} baseline={16} />
        <ol ref={list} tabIndex={0} aria-label="Steps">
          {tracedSteps.slice(0, at).map((tracedStep, i) => (
            <li key={i} class={`${tracedStep.step.type} ${i === at - 1 ? 'now' : ''}`}>
              <Arrows ids={lanes} from={tracedStep.from} to={tracedStep.to} />
              <time>{formatLatency(tracedStep.step.at - startMs)}</time>
              <p>
                {describeStep(tracedStep.step)}
                {tracedStep.step.untold === true ? ' Its cause is not shown, because a report was lost.' : ''}
              </p>
            </li>
          ))}
        </ol>
      </div>
    </>
  );
}
