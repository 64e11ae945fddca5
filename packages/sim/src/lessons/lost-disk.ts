import { type Lesson, said } from './story.js';

/** Several times the duration of an election. */
const LONG_MS = 4_000;

export const LOST_DISK: Lesson = {
  name: 'lost-disk',
  title: 'A replica that lost its disk',
  about: 'It comes back and has forgotten everything. May it vote?',
  seed: 1,
  play: async (story) => {
    const stage = await story.open();
    stage.cut([3], [1, 2]);
    const green = stage.put(1, 'green');
    await stage.answered(green);
    story.tell(
      (f) => said`${f.isCutOff(3)}. ${f.hold([1, 2], 'green')}, and ${f.isTold('green', 'done')}.`,
      'Two of three are a majority, so the value is chosen. The third replica will learn it later.',
    );

    stage.wipe(2);
    stage.kill(1);
    stage.mend([3], [1, 2]);
    await stage.until('replica 3 misses its leader', () => stage.follows(3) === 0);
    stage.start(2);
    await stage.until('replica 2 is back', () => stage.host(2).isUp);
    const orange = stage.put(3, 'orange');
    story.tell(
      (f) => said`${f.died(1)}. ${f.returned(2)}, but ${f.lostDisk(2)}. ${f.asked(3, 'orange')}.`,
      'The network is whole again, and two of three replicas run. But one of them has forgotten what it accepted and what it promised.',
      {
        text: 'Replicas 2 and 3 are a majority. May they store orange without replica 1?',
        answers: {
          'Yes: two of three are enough.': (f) => f.isTold('orange', 'done'),
          'No: neither of them knows of green.': (f) => f.isToldNothing('orange'),
        },
        fails: [
          'Replica 2 has forgotten its vote for green. If it counted, orange would take the slot in which green is chosen.',
        ],
      },
    );

    await stage.pass(LONG_MS);
    story.tell(
      (f) => said`${f.nobodyLeads()}, because ${f.isNoMember(2)}. ${f.hold([1], 'green')}.`,
      'Together they would take the slot for free, and put another value over a chosen one. So the members are written down with a number that each disk got when it was new. A new disk has another number, and its votes are not counted.',
    );

    stage.start(1);
    await stage.promises(1, 3);
    story.tell(
      (f) => said`${f.returned(1)}. ${f.stood(3)}. ${f.promised(1, 3)}, and ${f.reported(1, 3, 'green')}.`,
      'Now there is a majority that remembers.',
      {
        text: 'Replica 3 will lead. What does it put into slot 2?',
        answers: {
          'Green: it was reported with a promise.': (f) => f.proposed(3, 'green', 2),
          'Orange: it has waited for long.': (f) => f.proposed(3, 'orange', 2),
        },
        fails: ['Green may be chosen in that slot. Orange has to take the next one.'],
      },
    );

    await stage.answered(orange);
    story.tell(
      (f) => said`${f.proposed(3, 'green', 2)}. ${f.isTold('orange', 'done')}.`,
      'The value that was chosen first is safe, although only one disk was left that had it.',
    );

    await stage.until('replica 2 is a member', () => stage.isMember(2) && stage.hasEqualLogs);
    story.tell(
      (f) => said`${f.logsAreEqual()}. ${f.isAdmitted(2)}.`,
      'The leader writes the new disk into the list of members, as an entry of the log. From then on its votes count again.',
    );
  },
};
