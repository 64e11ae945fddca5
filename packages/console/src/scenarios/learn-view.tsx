/** Lessons about Paxos: a list of them, or the one that the address names. */
import { type Signal, useSignal } from '@preact/signals';
import { useEffect, useLayoutEffect } from 'preact/hooks';
import { Button, Help, Problem } from '../parts/basics.js';
import { useAttempt } from '../parts/hooks.js';
import { hrefOf, route } from '../state/route.js';
import { TryLive } from './cuts-view.js';
import { ClientsView, DisksView, MessagesView } from './moment-view.js';
import { type Lesson, lessons, loadLessons, type Moment, type Question } from './lesson.js';

export function LearnView() {
  const { problem, run } = useAttempt(
    () => 'The lessons could not be fetched. Load the page again when the replica answers.',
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
          Three replicas keep the same log, although machines die and networks fail. Paxos is how they agree.
          Each lesson breaks something, and asks you what must happen next.
        </Help>
      </header>
      <ol class="lessons">
        {all.map((each, i) => (
          <LessonLink key={each.name} lesson={each} number={i + 1} />
        ))}
      </ol>
      <Help>
        Nothing here is made up: kvd's own code has played it on simulated machines, and each sentence was
        checked against what it did.
      </Help>
    </div>
  );
}

function LessonLink({ lesson, number }: { readonly lesson: Lesson; readonly number: number }) {
  const { name, title, about, moments } = lesson;
  return (
    <li>
      <a href={hrefOf('learn', { scenario: name })}>
        <b aria-hidden="true">{number}</b>
        <span>
          <strong>{title}</strong>
          <span>{about}</span>
        </span>
        <small>{moments.length} moments</small>
      </a>
    </li>
  );
}

interface LessonViewProps {
  readonly lesson: Lesson;
  /** The lesson after this one. */
  readonly next: Lesson | undefined;
}

/** One lesson: what happens, why, and a question before the answer; below it the disks and the messages. */
function LessonView({ lesson: { name, title, about, moments }, next }: LessonViewProps) {
  const player = useLessonPlayer(moments);
  const { at, answers, answer } = player;
  const now = moments[at] as Moment;
  const before = moments[at - 1];
  const isLast = at === moments.length - 1;
  return (
    <section class="learn" aria-label={title}>
      <header class="title">
        <h1>{title}</h1>
        <a href={hrefOf('learn')}>All lessons</a>
        <Help>{about}</Help>
      </header>
      <LessonControls player={player} moments={moments} />
      <div class="moment">
        <div aria-live="polite" aria-atomic="true">
          {before?.question ? <Verdict question={before.question} choice={answers.get(at - 1)} /> : null}
          <p class="sentence">{now.sentence}</p>
          {now.why !== '' && <p class="why">{now.why}</p>}
          {now.question !== null && <h2>{now.question.text}</h2>}
        </div>
        {now.question !== null && (
          <Answers question={now.question} choice={answers.get(at)} onAnswer={answer} />
        )}
        {isLast && next !== undefined && (
          <p>
            <a href={hrefOf('learn', { scenario: next.name })}>Next lesson: {next.title}</a>
          </p>
        )}
      </div>
      <DisksView now={now} before={before} />
      <MessagesView now={now} />
      <ClientsView now={now} />
      <TryLive lesson={name} />
    </section>
  );
}

interface AnswersProps {
  readonly question: Question;
  readonly choice: number | undefined;
  readonly onAnswer: (choice: number) => void;
}

function Answers({ question, choice, onAnswer }: AnswersProps) {
  return (
    <div class="answers" role="group" aria-label={question.text}>
      {question.answers.map((text, i) => (
        <Button key={text} aria-pressed={choice === i} onClick={() => onAnswer(i)}>
          {text}
        </Button>
      ))}
    </div>
  );
}

function Verdict({ question, choice }: { readonly question: Question; readonly choice: number | undefined }) {
  const { answers, right } = question;
  const words = choice === undefined ? 'The answer is:' : choice === right ? 'Right:' : 'No, but:';
  return (
    <p class={`solution ${choice === undefined ? '' : choice === right ? 'right' : 'wrong'}`}>
      <b>{words}</b> {answers[right]}
    </p>
  );
}

// Plays the moments of a lesson. It leaves time to read each one, and waits where something is asked.

/** Time to look at the picture, and to read a letter. */
const LOOK_MS = 3_000;
const LETTER_MS = 45;

export interface LessonPlayer {
  readonly at: number;
  readonly playing: Signal<boolean>;
  /** The reader's answers. The key is the moment of the lesson that asked. */
  readonly answers: ReadonlyMap<number, number>;
  readonly answer: (choice: number) => void;
  /** Goes to a moment, and stays there. */
  readonly go: (at: number) => void;
}

function useLessonPlayer(moments: readonly Moment[]): LessonPlayer {
  const at = useSignal(0);
  const playing = useSignal(true);
  const answers = useSignal<ReadonlyMap<number, number>>(new Map());
  const { sentence = '', why = '', question = null } = moments[at.value] ?? {};
  const isAsking = question !== null && !answers.value.has(at.value);
  const moves = playing.value && !isAsking && at.value < moments.length - 1;
  useEffect(() => {
    if (!moves) return undefined;
    const next = (): void => void (at.value += 1);
    const timer = setTimeout(next, LOOK_MS + LETTER_MS * (sentence.length + why.length));
    return () => clearTimeout(timer);
  }, [moves, at.value]);
  const go = (to: number): void => {
    playing.value = false;
    at.value = Math.min(moments.length - 1, Math.max(0, to));
  };
  const answer = (choice: number): void => {
    answers.value = new Map(answers.value).set(at.value, choice);
    at.value += 1;
  };
  useArrowKeys((by) => go(at.value + by));
  return { at: at.value, playing, answers: answers.value, answer, go };
}

/** The arrow keys step, but where they move something else. */
function useArrowKeys(move: (by: 1 | -1) => void): void {
  useLayoutEffect(() => {
    const onKey = (event: KeyboardEvent): void => {
      const { key, target, altKey, ctrlKey, metaKey } = event;
      const isTaken =
        target instanceof Element && target.closest('input, textarea, select, [tabindex="0"]') !== null;
      if ((key !== 'ArrowLeft' && key !== 'ArrowRight') || isTaken || altKey || ctrlKey || metaKey) return;
      event.preventDefault();
      move(key === 'ArrowLeft' ? -1 : 1);
    };
    document.addEventListener('keydown', onKey);
    return () => document.removeEventListener('keydown', onKey);
  }, []);
}

interface ControlsProps {
  readonly player: LessonPlayer;
  readonly moments: readonly Moment[];
}

function LessonControls({ player: { at, playing, go }, moments }: ControlsProps) {
  const last = moments.length - 1;
  const election = moments.findIndex(({ isElection }, i) => i > at && isElection);
  const fault = moments.findIndex(({ isFault }, i) => i > at && isFault);
  const play = (): void => {
    if (at === last) go(0);
    playing.value = at === last || !playing.value;
  };
  return (
    <div class="player" role="group" aria-label="Moments">
      <Button title="The moment before (arrow left)" disabled={at === 0} onClick={() => go(at - 1)}>
        ◀ back
      </Button>
      <Button class="main" onClick={play}>
        {at === last ? 'Play again' : playing.value ? 'Pause' : 'Play'}
      </Button>
      <Button title="The next moment (arrow right)" disabled={at === last} onClick={() => go(at + 1)}>
        next ▶
      </Button>
      <Button disabled={election < 0} onClick={() => go(election)}>
        Next election
      </Button>
      <Button disabled={fault < 0} onClick={() => go(fault)}>
        Next fault
      </Button>
      <span class="help">
        {at + 1} of {moments.length}
      </span>
    </div>
  );
}
