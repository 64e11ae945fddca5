/**
 * The Learn view of kvd's web console: a list of Paxos lessons, or the lesson that the URL's `scenario` names.
 *
 * A lesson is a recorded run of kvd's simulator, shown as a slide show. Each slide is a `Moment` (lesson.ts): a
 * snapshot of the cluster, a `sentence` about what happened, the Paxos rule behind it (`why`), and sometimes a
 * multiple-choice question that the next moment answers.
 */
import { useSignal } from '@preact/signals';
import { useEffect, useLayoutEffect } from 'preact/hooks';
import { Button } from '../ui/controls.js';
import { HelpText, ErrorMessage } from '../ui/text.js';
import { useAsyncTask } from '../ui/hooks.js';
import { directionOf, StepButtons, usePlayer } from '../protocol/player.js';
import { hrefOf, route } from '../state/route.js';
import { LiveDemoPanel } from './live-demo.js';
import { type Lesson, lessons, loadLessons, type Moment, type Question } from './lesson.js';
import { MomentView } from './moment-view.js';

/** The autoplay delay: a fixed time to look at the diagram, plus reading time per character. */
const BASE_DWELL_MS = 3_000;
const DWELL_MS_PER_CHARACTER = 45;

export function LearnView() {
  const { errorMessage, run } = useAsyncTask(
    () => 'Cannot load the lessons. Reload the page when the replica is reachable.',
  );
  useEffect(() => run(loadLessons), []);
  const all = lessons.value;
  if (all === null) return <ErrorMessage text={errorMessage.value} />;
  const index = all.findIndex(({ name }) => name === route.value.query.get('scenario'));
  const lesson = all[index];
  if (lesson !== undefined) return <LessonView key={lesson.name} lesson={lesson} next={all[index + 1]} />;
  return (
    <div class="learn">
      <header class="title">
        <h1>Learn Paxos</h1>
        <HelpText>
          Paxos lets three replicas keep the same log, even when machines crash and networks fail. Each lesson
          injects a fault and asks you what must happen next.
        </HelpText>
      </header>
      <ol class="lessons">
        {all.map(({ name, title, about, moments }, i) => (
          <li key={name}>
            <a href={hrefOf('learn', { scenario: name })}>
              <b aria-hidden="true">{i + 1}</b>
              <span>
                <strong>{title}</strong>
                <span>{about}</span>
              </span>
              <small>{moments.length} steps</small>
            </a>
          </li>
        ))}
      </ol>
      <p>
        Then try it yourself: in the <a href="/console/playground.html">playground</a> you can delay messages,
        kill replicas, and disable the safety rules one at a time.
      </p>
      <HelpText>
        Each lesson was recorded by running kvd's own code in the simulator, and each statement was verified
        against that run.
      </HelpText>
    </div>
  );
}

interface LessonViewProps {
  readonly lesson: Lesson;
  /** The lesson after this one. */
  readonly next: Lesson | undefined;
}

/** Plays one lesson: the narration and question of the current moment, and below them the disks and messages. */
function LessonView({ lesson: { name, title, about, moments }, next }: LessonViewProps) {
  /** The user's answers, by the index of the moment that posed the question. */
  const answers = useSignal<Readonly<Record<number, number>>>({});
  // Autoplay (`true`) from moment 0. The callback returns how long to stay on a moment: long enough to read it, or null
  // to wait at an unanswered question.
  const player = usePlayer(0, moments.length - 1, true, (index) => {
    const { sentence, why, question } = moments[index] as Moment;
    return question !== null && !(index in answers.value)
      ? null
      : BASE_DWELL_MS + DWELL_MS_PER_CHARACTER * (sentence.length + why.length);
  });
  useArrowKeys((direction) => player.seek(player.position.value + direction));
  const at = player.position.value;
  const current = moments[at] as Moment;
  const previous = moments[at - 1];
  const answer = (choice: number): void => {
    answers.value = { ...answers.value, [at]: choice };
    player.position.value += 1;
  };
  // A button that skips to the next moment that has the flag `mark`.
  const jump = (label: string, mark: 'isElection' | 'isFault') => {
    const index = moments.findIndex((moment, i) => i > at && moment[mark]);
    return (
      <Button disabled={index < 0} onClick={() => player.seek(index)}>
        {label}
      </Button>
    );
  };
  return (
    <section class="learn" aria-label={title}>
      <header class="title">
        <h1>{title}</h1>
        <a href={hrefOf('learn')}>All lessons</a>
        <HelpText>{about}</HelpText>
      </header>
      <div class="player" role="group" aria-label="Steps">
        <StepButtons player={player} previousTitle="Previous step" nextTitle="Next step" />
        {jump('Next election', 'isElection')}
        {jump('Next fault', 'isFault')}
        <span class="help">
          {at + 1} of {moments.length}
        </span>
      </div>
      <div class="moment">
        <div aria-live="polite" aria-atomic="true">
          {previous?.question ? (
            <AnswerFeedback question={previous.question} choice={answers.value[at - 1]} />
          ) : null}
          <p class="sentence">{current.sentence}</p>
          {current.why !== '' && <p class="why">{current.why}</p>}
          {current.question !== null && <h2>{current.question.text}</h2>}
        </div>
        {current.question !== null && (
          <div class="answers" role="group" aria-label={current.question.text}>
            {current.question.answers.map((text, i) => (
              <Button key={text} aria-pressed={answers.value[at] === i} onClick={() => answer(i)}>
                {text}
              </Button>
            ))}
          </div>
        )}
        {at === player.last && next !== undefined && (
          <p>
            <a href={hrefOf('learn', { scenario: next.name })}>Next lesson: {next.title}</a>
          </p>
        )}
      </div>
      <MomentView now={current} before={previous} />
      <LiveDemoPanel lesson={name} />
    </section>
  );
}

/** Reveals the answer to the previous moment's question. `choice` is undefined if the user skipped the question. */
function AnswerFeedback({
  question,
  choice,
}: {
  readonly question: Question;
  readonly choice: number | undefined;
}) {
  // `right` is the index of the correct answer, and `fails[i]` explains why answer i is wrong.
  const { answers, right, fails } = question;
  const [kind, label] =
    choice === undefined
      ? ['', 'The answer is:']
      : choice === right
        ? ['right', 'Correct:']
        : ['wrong', 'Incorrect.'];
  return (
    <p class={`solution ${kind}`}>
      <b>{label}</b> {kind === 'wrong' && `${fails[choice ?? 0]} The answer is: `}
      {answers[right]}
    </p>
  );
}

/** Steps with the arrow keys, unless the focused element uses them itself. */
function useArrowKeys(move: (direction: number) => void): void {
  useLayoutEffect(() => {
    const onKey = (event: KeyboardEvent): void => {
      const { target, altKey, ctrlKey, metaKey } = event;
      const direction = directionOf(event);
      const isHandledByTarget =
        target instanceof Element && target.closest('input, textarea, select, [tabindex="0"]') !== null;
      if (direction === undefined || isHandledByTarget || altKey || ctrlKey || metaKey) return;
      event.preventDefault();
      move(direction);
    };
    document.addEventListener('keydown', onKey);
    return () => document.removeEventListener('keydown', onKey);
  }, []);
}
