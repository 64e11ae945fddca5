/**
 * Tests that the console's lessons match the simulation, and that a lesson cannot state anything that did not happen.
 */
import fs from 'node:fs';
import { test } from 'tap';
import type { Lesson } from '../../../tools/console/src/learn/lesson.js';
import { PLANTED_BUGS } from '../src/bugs/index.js';
import { LESSONS, narrateLesson, type NarratedLesson } from '../src/lessons/index.js';
import { sentenceOf, Narrator } from '../src/lessons/story.js';

/** Type check: the console can read the simulator's output. */
const asShown = (told: NarratedLesson): Lesson => told;

const SHOWN = new URL('../../../tools/console/src/learn/lessons.json', import.meta.url);
const shown = JSON.parse(fs.readFileSync(SHOWN, 'utf8')) as { readonly name: string }[];

/** For each lesson, a planted protocol bug that makes it false. */
const UNTRUE_WITH: Readonly<Record<string, string>> = {
  minority: 'small-quorum-odd',
  duel: 'accept-below-promise',
  'half-accepted': 'promise-hides-entries',
  'highest-ballot': 'lowest-ballot',
  'lost-promise': 'forgotten-promise',
  'lost-disk': 'wiped-vote',
};

test('the console shows the same lessons as the simulator defines', async (t) => {
  t.same(
    shown.map(({ name }) => name),
    LESSONS.map(({ name }) => name),
  );
});

for (const lesson of LESSONS) {
  test(`“${lesson.title}”: the console's copy matches the simulator's output`, async (t) => {
    const told = asShown(await narrateLesson(lesson));
    t.same(
      JSON.parse(JSON.stringify(told)),
      shown.find(({ name }) => name === lesson.name),
      'if the protocol or the lesson was changed on purpose: node scripts/lessons.mjs',
    );
    t.ok(told.moments.length >= 5 && told.moments.length <= 12, `${told.moments.length} moments`);
    for (const { question } of told.moments)
      if (question !== null)
        t.same(
          question.fails.map(Boolean),
          question.answers.map((_, i) => i !== question.right),
          'it says why answers fail',
        );
    t.ok(
      told.moments.some(({ question }) => question !== null),
      'it asks something',
    );
  });

  test(`“${lesson.title}”: the lesson fails on replicas with a planted bug`, async (t) => {
    const bug = PLANTED_BUGS.find(({ name }) => name === UNTRUE_WITH[lesson.name]);
    if (bug === undefined) throw new Error('no bug is named');
    await t.rejects(narrateLesson(lesson, bug), /not true|right answers|timed out waiting/);
  });
}

test("a lesson's sentence may consist only of verified facts", async (t) => {
  const story = new Narrator(1);
  await story.open();
  story.narrate((f) => sentenceOf`${f.leads(1)}.`);
  t.equal(story.moments[0]?.sentence, 'Replica 1 is the leader with ballot 1.1.');
  t.throws(() => story.narrate((f) => sentenceOf`${f.leads(2)}.`), /not true that replica 2 is the leader/);
  t.throws(() => story.narrate((f) => sentenceOf`${f.crashed(1)}.`), /not true that replica 1 crashes/);
  t.throws(
    () => story.narrate((f) => sentenceOf`${f.leads(1)}, and replica 2 leads, too.`),
    /is not a verified fact/,
  );
  t.throws(
    () => story.narrate((f) => sentenceOf`${f.leads(1)}.`, 'Replica 2 follows.'),
    /must not mention a specific/,
  );
  story.narrate((f) => sentenceOf`${f.leads(1)}.`, '', {
    text: 'Who will lead?',
    answers: { 'Replica 1': (f) => f.leads(1), 'The same one': (f) => f.leads(1) },
  });
  t.throws(() => story.narrate((f) => sentenceOf`${f.leads(1)}.`), /has 2 right answers/);
});
