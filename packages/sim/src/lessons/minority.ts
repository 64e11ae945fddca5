import { type Lesson, said } from './story.js';

export const MINORITY: Lesson = {
  name: 'minority',
  title: 'A minority that goes on talking',
  about: 'A leader is cut off from the others and does not know it.',
  seed: 1,
  play: async (story) => {
    const stage = await story.open();
    const blue = stage.put(1, 'blue');
    await stage.until('blue is done', () => blue.answer !== null && stage.isSettled);
    story.tell(
      (f) => said`${f.isLeader(1)}. ${f.hold([1, 2, 3], 'blue')}, and ${f.isTold('blue', 'done')}.`,
      'All replicas keep the same log. The leader puts each value into the next slot of it. A value is chosen once more than half of the replicas have it on disk: then nothing can undo it.',
    );

    stage.cut([1], [2, 3]);
    const green = stage.put(1, 'green');
    await stage.holds(1, 3);
    story.tell(
      (f) =>
        said`${f.isCutOff(1)}, but ${f.stillLeads(1)}. ${f.asked(1, 'green')}, and ${f.hold([1], 'green')}.`,
      'Nobody tells a leader that it is cut off. It only hears nothing.',
      {
        text: 'What may replica 1 tell this client now?',
        answers: {
          'That green is stored: it leads, after all.': (f) => f.isTold('green', 'done'),
          'Nothing yet: only its own disk has green.': (f) => f.isToldNothing('green'),
        },
        fails: [
          'The others may elect a leader that never hears of green, and the client would have lost a stored value.',
        ],
      },
    );

    await stage.until('it has asked in vain', () => stage.nowMs > 900);
    story.tell(
      (f) => said`${f.isToldNothing('green')}, because ${f.isNotChosen('green')}.`,
      'One of three is no majority. A leader without a majority can go on talking, and get nothing chosen.',
    );

    await stage.until('another one leads', () => stage.leader === 2);
    story.tell(
      (f) => said`${f.stood(2)}, and ${f.promised(3, 2)}. So ${f.leads(2)}.`,
      'Two of three are a majority, so they can go on without the third. A ballot is the number of an attempt to lead. Who promises a ballot accepts nothing at a lower one any more.',
    );

    const orange = stage.put(2, 'orange');
    await stage.answered(orange);
    story.tell(
      (f) => said`${f.asked(2, 'orange')}. ${f.isChosen('orange')}, and ${f.isTold('orange', 'done')}.`,
      'A new leader first writes an entry with nothing in it, to see that its ballot counts. Then come the values of its clients.',
      {
        text: 'The network is mended now. What becomes of green, which only replica 1 has?',
        answers: {
          'It is added to the logs of the others.': (f) => f.hold([1, 2, 3], 'green'),
          'It goes: its slot was given to something else.': (f) => f.isGone('green'),
        },
        fails: ['Another value is chosen in its slot, and a chosen value never changes.'],
      },
    );

    stage.mend([1], [2, 3]);
    await stage.until('it has the log of the others', () => green.answer !== null && stage.hasEqualLogs);
    story.tell((f) => said`${f.isMended()}. ${f.isGone('green')}, and ${f.isTold('green', 'unknown')}.`, '');
  },
};
