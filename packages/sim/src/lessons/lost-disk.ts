import { type Lesson, said } from './story.js';

/** Several times the duration of an election. */
const LONG_MS = 4_000;

export const LOST_DISK: Lesson = {
  name: 'lost-disk',
  title: 'A replica that lost its disk',
  about: 'A replica restarts with an empty disk. May it vote?',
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
      'The partition has healed, and two of three replicas are running. But one of them has forgotten what it accepted and what it promised.',
      {
        text: 'Replicas 2 and 3 are a majority. May they store orange without replica 1?',
        answers: {
          'Yes: two of three are enough.': (f) => f.isTold('orange', 'done'),
          'No: neither of them knows of green.': (f) => f.isToldNothing('orange'),
        },
        fails: [
          'Replica 2 has forgotten its vote for green. If it counted, orange would overwrite the slot in which green is chosen.',
        ],
      },
    );

    await stage.pass(LONG_MS);
    story.tell(
      (f) => said`${f.nobodyLeads()}, because ${f.isNoMember(2)}. ${f.hold([1], 'green')}.`,
      'Together they would consider the slot free, and overwrite a chosen value. To prevent this, the membership records an incarnation for each replica: an identifier that is assigned when its disk is initialized. A new disk has a different incarnation, so its votes do not count.',
    );

    stage.start(1);
    await stage.promises(1, 3);
    story.tell(
      (f) => said`${f.returned(1)}. ${f.stood(3)}. ${f.promised(1, 3)}, and ${f.reported(1, 3, 'green')}.`,
      'Now a majority of the replicas have their state intact.',
      {
        text: 'Replica 3 will become the leader. What does it propose in slot 2?',
        answers: {
          'Green: it was reported in a promise.': (f) => f.proposed(3, 'green', 2),
          'Orange: it has been waiting for a long time.': (f) => f.proposed(3, 'orange', 2),
        },
        fails: ['Green may be chosen in that slot. Orange must use the next one.'],
      },
    );

    await stage.answered(orange);
    story.tell(
      (f) => said`${f.proposed(3, 'green', 2)}. ${f.isTold('orange', 'done')}.`,
      'The value that was chosen first is safe, although only one remaining disk had it.',
    );

    await stage.until('replica 2 is a member', () => stage.isMember(2) && stage.hasEqualLogs);
    story.tell(
      (f) => said`${f.logsAreEqual()}. ${f.isAdmitted(2)}.`,
      'The leader adds the new incarnation to the membership, with an entry in the log. From then on, the votes of that replica count again.',
    );
  },
};
