import type { ReplicaOverrides } from '../overrides.js';
import type { Stage, LessonPut } from './stage.js';
import { type Lesson, said, type Story } from './story.js';

/** A planted bug: replica 2 sends its promise without writing it to disk. */
const WRITES_NO_PROMISE: ReplicaOverrides = {
  log: (log, { id }) => {
    if (id !== 2) return;
    const write = log.write.bind(log);
    log.write = (batch, done) => {
      const { promised, ...rest } = batch;
      const isOnlyPromise = promised?.replicaId === 3 && rest.entries.length === 0;
      write(isOnlyPromise ? rest : batch, done);
    };
  },
};

export const LOST_PROMISE: Lesson = {
  name: 'lost-promise',
  title: 'A promise that is lost in a crash',
  about: 'Why a replica writes down what it promises before it says so.',
  seed: 3,
  play: async (story) => {
    const { stage, green } = await begin(story, WRITES_NO_PROMISE);
    story.tell(
      (f) => said`${f.isCutOff(1)}. ${f.asked(1, 'green')}, and ${f.hold([1], 'green')}.`,
      'A value is chosen once a majority has it on disk. One of three is none, so the client has to wait.',
    );

    await stage.promises(2, 3);
    story.tell(
      (f) => said`${f.stood(3)}, and ${f.promised(2, 3)}. But ${f.forgot(2, '2.3')}.`,
      'A replica has to write a promise to its disk before it says it. Here a bug is planted: one of them says it, and writes nothing.',
    );

    await crash(stage);
    story.tell(
      (f) => said`${f.leads(3)}. ${f.returned(2)}. ${f.isCut(2, 3)}, but ${f.reach(1, 2)}.`,
      'After a crash, a replica knows what is on its disk, and nothing else.',
      {
        text: 'Replica 1 asks replica 2 to accept green, at ballot 1.1. What will replica 2 do?',
        answers: {
          'Refuse it: it has promised 2.3.': (f) => f.refused(2, 1),
          'Accept it: it has forgotten that promise.': (f) => f.accepted(2, 'green', '1.1'),
        },
        fails: ['It cannot keep a promise that it no longer knows of.'],
      },
    );

    await stage.answered(green);
    story.tell(
      (f) =>
        said`${f.accepted(2, 'green', '1.1')}. So ${f.isChosen('green')}, and ${f.isTold('green', 'done')}.`,
      'But somebody else leads by now, and relies on the promise that no lower ballot gets anything chosen any more.',
    );

    stage.cut([1], [2]);
    stage.mend([2], [3]);
    await stage.until('slot 2 has another value', () => stage.disks.chosenIn(2).length === 2);
    story.tell(
      (f) => said`${f.accepted(2, 'empty', '2.3')}. ${f.hasTwoValues(2)}.`,
      'The client was told that its value is stored, and a majority has something else there now. This must never be, and so the promise has to be on disk first.',
    );

    const again = await begin(story);
    await again.stage.promises(2, 3);
    await crash(again.stage);
    story.tell(
      (f) => said`${f.promised(2, 3)}. ${f.returned(2)}, and ${f.remembers(2, '2.3')}.`,
      'This is the same once more from the beginning, without the bug: the promise was written first.',
      {
        text: 'Replica 1 asks replica 2 to accept green, at ballot 1.1. What will replica 2 do this time?',
        answers: {
          'Refuse it: it has promised 2.3.': (f) => f.refused(2, 1),
          'Accept it: it has just started.': (f) => f.accepted(2, 'green', '1.1'),
        },
        fails: ['A start changes nothing: the promise is on its disk.'],
      },
    );

    await again.stage.until('replica 1 gives up', () => !again.stage.leads(1));
    story.tell(
      (f) => said`${f.refused(2, 1)}. ${f.isNotChosen('green')}, and ${f.isToldNothing('green')}.`,
      'Nobody was told anything that is not so. The client may ask again, and the new leader may store its value.',
    );
  },
};

async function begin(
  story: Story,
  bug?: ReplicaOverrides,
): Promise<{ readonly stage: Stage; readonly green: LessonPut }> {
  const stage = await story.open(bug);
  stage.cut([1], [2, 3]);
  const green = stage.put(1, 'green');
  await stage.holds(1, 2);
  return { stage, green };
}

/**
 * Crashes replica 2 just after it has sent its promise. After the restart, it can reach replica 1 but not replica 3.
 */
async function crash(stage: Stage): Promise<void> {
  await stage.elected(3);
  stage.kill(2);
  stage.cut([2], [3]);
  stage.mend([1], [2]);
  stage.start(2);
  await stage.until('replica 2 is back', () => stage.host(2).isUp);
}
