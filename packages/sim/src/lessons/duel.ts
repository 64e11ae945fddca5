import { type Lesson, said } from './story.js';

export const DUEL: Lesson = {
  name: 'duel',
  title: 'Two proposers duel',
  about: 'Two replicas want to lead, and each takes from the other what it needs.',
  seed: 1,
  play: async (story) => {
    const stage = await story.open();
    story.tell(
      (f) => said`${f.leads(1)}.`,
      'A ballot is the number of an attempt to lead. Behind the dot is the replica whose attempt it is, so no two have the same. Everybody has promised this one: they accept nothing at a lower ballot.',
    );

    stage.kill(1);
    await stage.until('the others have noticed', () => [2, 3].every((id) => stage.follows(id) === 0));
    story.tell(
      (f) => said`${f.died(1)}, and ${f.nobodyLeads()}.`,
      'Two of three are left. That is a majority, so one of them may lead, if the other promises to follow.',
    );

    stage.stand(2);
    await stage.until('replica 3 promises', () => stage.saw({ type: 'promised', replica: 3, ballot: '2.2' }));
    story.tell(
      (f) => said`${f.stood(2)}, and ${f.promised(3, 2)}.`,
      'Two of three have promised this ballot now: the one who stands for election, and the other. That is a majority.',
    );

    stage.stand(3);
    await stage.elected(2);
    story.tell(
      (f) => said`${f.leads(2)}. But now ${f.stood(3)}.`,
      'Who stands for election with a ballot promises it, too.',
      {
        text: 'The first entry of replica 2 is on its way to replica 3, at ballot 2.2. What will replica 3 do?',
        answers: {
          'Accept it: replica 2 leads.': (f) => f.accepted(3, 'empty', '2.2'),
          'Refuse it: it has promised 3.3 by now.': (f) => f.refused(3, 2),
        },
        fails: ['It has promised to accept nothing below 3.3, and the holder of that ballot counts on it.'],
      },
    );

    await stage.until(
      'replica 2 promises',
      () =>
        stage.saw({ type: 'promised', replica: 2, ballot: '3.3' }) &&
        stage.saw({ message: 'nack', from: 3, to: 2 }),
    );
    story.tell(
      (f) => said`${f.refused(3, 2)}, and ${f.promised(2, 3)}.`,
      'The higher ballot does not win by being higher. It only stops the lower one. To lead takes the promises of a majority, and to get something chosen takes a majority that still accepts it.',
    );

    await stage.elected(3);
    stage.stand(2);
    await stage.until('replica 2 stands again', () => stage.disk(2).promised === '4.2');
    story.tell(
      (f) => said`${f.leads(3)}. But now ${f.stood(2)}.`,
      'This is the same with changed parts: the next entry will be refused, too.',
    );

    await stage.elected(2);
    story.tell(
      (f) => said`${f.refused(2, 3)}. ${f.promised(3, 2)}, so ${f.leads(2)}.`,
      'This could go on for ever. Nothing wrong would be chosen, but nothing at all would be.',
      {
        text: 'What ends the duel?',
        answers: {
          'The replica with the higher number wins.': (f) => f.leads(3),
          'One of them waits for a while, and the other gets something chosen.': (f) => f.waited(3),
        },
        fails: ['Either of them can always take a higher ballot, so the numbers alone decide nothing.'],
      },
    );

    const green = stage.put(2, 'green');
    await stage.answered(green);
    story.tell(
      (f) => said`${f.waited(3)}, and ${f.leads(2)}. ${f.asked(2, 'green')}, and ${f.isChosen('green')}.`,
      'After an attempt that failed, a replica waits for a random time. So the two do not stay in step. And outside of this lesson, a replica first asks whether the others would let it lead: duels are rare.',
    );
  },
};
