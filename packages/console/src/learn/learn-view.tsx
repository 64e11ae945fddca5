/** The Learn view: a list of Paxos lessons, or the lesson selected by the URL. */
import { useSignal } from '@preact/signals';
import { useEffect, useLayoutEffect } from 'preact/hooks';
import { Button } from '../ui/controls.js';
import { Help, Problem } from '../ui/text.js';
import { useAsyncTask } from '../ui/hooks.js';
import { directionOf, StepButtons, usePlayer } from '../protocol/player.js';
import { hrefOf, route } from '../state/route.js';
import { TryLive } from './live-demo.js';
import { type Lesson, lessons, loadLessons, type Moment, type Question } from './lesson.js';
import { MomentView } from './moment-view.js';

/** The autoplay delay: a fixed time to look at the diagram, plus reading time per character. */
const BASE_DWELL_MS = 3_000;
const LETTER_MS = 45;

export function LearnView() {
  const { problem, run } = useAsyncTask(
    () => 'Cannot load the lessons. Reload the page when the replica is reachable.',
  );
  useEffect(() => run(loadLessons), []);
  const all = lessons.value;
  if (all === null) return <Problem text={problem.value} />;
  const place = all.findIndex(({ name }) => name === route.value.query.get('scenario'));
  const lesson = all[place];
  if (lesson !== undefined) return <LessonView key={lesson.name} lesson={lesson} next={all[place + 1]} />;
  return (
    <div class="learn">
      <header class="title">
        <h1>Learn Paxos</h1>
        <Help>
          Paxos lets three replicas keep the same log, even when machines crash and networks fail. Each lesson
          injects a fault and asks you what must happen next.
        </Help>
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
      <Help>
        Each lesson was recorded by running kvd's own code in the simulator, and each statement was verified
        against that run.
      </Help>
    </div>
  );
}

interface LessonViewProps {
  readonly lesson: Lesson;
  /** The lesson after this one. */
  readonly next: Lesson | undefined;
}

/** One lesson: what happens, why, and a question before the answer; below it the disks and the messages. */
function LessonView({ lesson: { name, title, about, moments }, next }: LessonViewProps) {
  /** The user's answers, by the index of the moment that posed the question. */
  const answers = useSignal<Readonly<Record<number, number>>>({});
  // Autoplay allows time to read each moment, and pauses at unanswered questions.
  const player = usePlayer(0, moments.length - 1, true, (place) => {
    const { sentence, why, question } = moments[place] as Moment;
    return question !== null && !(place in answers.value)
      ? null
      : BASE_DWELL_MS + LETTER_MS * (sentence.length + why.length);
  });
  useArrowKeys((by) => player.go(player.at.value + by));
  const at = player.at.value;
  const now = moments[at] as Moment;
  const before = moments[at - 1];
  const answer = (choice: number): void => {
    answers.value = { ...answers.value, [at]: choice };
    player.at.value += 1;
  };
  const jump = (words: string, mark: 'isElection' | 'isFault') => {
    const place = moments.findIndex((moment, i) => i > at && moment[mark]);
    return (
      <Button disabled={place < 0} onClick={() => player.go(place)}>
        {words}
      </Button>
    );
  };
  return (
    <section class="learn" aria-label={title}>
      <header class="title">
        <h1>{title}</h1>
        <a href={hrefOf('learn')}>All lessons</a>
        <Help>{about}</Help>
      </header>
      <div class="player" role="group" aria-label="Steps">
        <StepButtons player={player} back="Previous step" on="Next step" />
        {jump('Next election', 'isElection')}
        {jump('Next fault', 'isFault')}
        <span class="help">
          {at + 1} of {moments.length}
        </span>
      </div>
      <div class="moment">
        <div aria-live="polite" aria-atomic="true">
          {before?.question ? <Verdict question={before.question} choice={answers.value[at - 1]} /> : null}
          <p class="sentence">{now.sentence}</p>
          {now.why !== '' && <p class="why">{now.why}</p>}
          {now.question !== null && <h2>{now.question.text}</h2>}
        </div>
        {now.question !== null && (
          <div class="answers" role="group" aria-label={now.question.text}>
            {now.question.answers.map((text, i) => (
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
      <MomentView now={now} before={before} />
      <TryLive lesson={name} />
    </section>
  );
}

function Verdict({ question, choice }: { readonly question: Question; readonly choice: number | undefined }) {
  const { answers, right, fails } = question;
  const [kind, words] =
    choice === undefined
      ? ['', 'The answer is:']
      : choice === right
        ? ['right', 'Correct:']
        : ['wrong', 'Incorrect.'];
  return (
    <p class={`solution ${kind}`}>
      <b>{words}</b> {kind === 'wrong' && `${fails[choice ?? 0]} The answer is: `}
      {answers[right]}
    </p>
  );
}

/** Steps with the arrow keys, unless the focused element uses them itself. */
function useArrowKeys(move: (by: number) => void): void {
  useLayoutEffect(() => {
    const onKey = (event: KeyboardEvent): void => {
      const { target, altKey, ctrlKey, metaKey } = event;
      const by = directionOf(event);
      const isTaken =
        target instanceof Element && target.closest('input, textarea, select, [tabindex="0"]') !== null;
      if (by === undefined || isTaken || altKey || ctrlKey || metaKey) return;
      event.preventDefault();
      move(by);
    };
    document.addEventListener('keydown', onKey);
    return () => document.removeEventListener('keydown', onKey);
  }, []);
}
