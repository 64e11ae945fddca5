/**
 * A Paxos lesson for the web console, about two candidates that keep preempting each other. The script drives a
 * simulated cluster of replicas 1, 2 and 3, in which replica 1 starts as the leader (stage.ts).
 *
 * Each `narrate(sentence, why, question)` call is one step that the reader sees. Each `f.…()` is a phrase that is
 * verified against the run (facts.ts). In a question, each answer maps to the fact that would prove it, and `fails`
 * explains the wrong answers.
 *
 * Ballot `2.2` is round 2 of replica 2, and `'empty'` is a no-op. Leader 0 means none. Arguments: `promised(acceptor,
 * candidate)`, `refused(acceptor, proposer)`, `accepted(acceptor, value, ballot)`.
 */
import { type Lesson, sentenceOf } from './story.js';

export const DUEL: Lesson = {
  name: 'duel',
  title: 'Dueling proposers',
  about: 'Two replicas campaign at the same time, and keep preempting each other.',
  seed: 1,
  play: async (narrator) => {
    const cluster = await narrator.open();
    narrator.narrate(
      (f) => sentenceOf`${f.leads(1)}.`,
      'A ballot numbers one attempt to lead, like a term in Raft. The number after the dot is the candidate, so every ballot is unique. All replicas have promised this ballot: they reject lower ones.',
    );

    cluster.kill(1);
    await cluster.until('the others have noticed', () => [2, 3].every((id) => cluster.leaderOf(id) === 0));
    narrator.narrate(
      (f) => sentenceOf`${f.crashed(1)}, and ${f.nobodyLeads()}.`,
      'Two of three are left. That is a majority, so either of them can become the leader if the other gives it a promise.',
    );

    cluster.campaign(2);
    await cluster.until('replica 3 promises', () =>
      cluster.hasRecorded({ type: 'promised', replica: 3, ballot: '2.2' }),
    );
    narrator.narrate(
      (f) => sentenceOf`${f.campaigned(2)}, and ${f.promised(3, 2)}.`,
      'Two of three have now promised this ballot: the candidate and one other replica. That is a majority.',
    );

    cluster.campaign(3);
    await cluster.untilElected(2);
    narrator.narrate(
      (f) => sentenceOf`${f.leads(2)}. But now ${f.campaigned(3)}.`,
      'A candidate also promises its own ballot.',
      {
        text: 'The first entry of replica 2 is in flight to replica 3, at ballot 2.2. What will replica 3 do?',
        answers: {
          'Accept it: replica 2 is the leader.': (f) => f.accepted(3, 'empty', '2.2'),
          'Reject it: it has since promised 3.3.': (f) => f.refused(3, 2),
        },
        fails: [
          'It has promised to reject ballots below 3.3, and the candidate with that ballot relies on the promise.',
        ],
      },
    );

    await cluster.until(
      'replica 2 promises',
      () =>
        cluster.hasRecorded({ type: 'promised', replica: 2, ballot: '3.3' }) &&
        cluster.hasRecorded({ message: 'nack', from: 3, to: 2 }),
    );
    narrator.narrate(
      (f) => sentenceOf`${f.refused(3, 2)}, and ${f.promised(2, 3)}.`,
      'A ballot does not win just by being higher: it only preempts the lower one. Becoming the leader requires promises from a majority, and choosing a value requires a majority that still accepts the ballot.',
    );

    await cluster.untilElected(3);
    cluster.campaign(2);
    await cluster.until('replica 2 campaigns again', () => cluster.disk(2).promised === '4.2');
    narrator.narrate(
      (f) => sentenceOf`${f.leads(3)}. But now ${f.campaigned(2)}.`,
      'The roles are now reversed, so the next entry will also be rejected.',
    );

    await cluster.untilElected(2);
    narrator.narrate(
      (f) => sentenceOf`${f.refused(2, 3)}. ${f.promised(3, 2)}, so ${f.leads(2)}.`,
      'This livelock could continue forever. Safety is never violated, but no value is chosen.',
      {
        text: 'What ends the duel?',
        answers: {
          'The replica with the higher number wins.': (f) => f.leads(3),
          'One of them backs off, and the other gets a value chosen.': (f) => f.waited(3),
        },
        fails: ['Either of them can always pick a higher ballot, so the numbers alone decide nothing.'],
      },
    );

    const green = cluster.put(2, 'green');
    await cluster.untilAnswered(green);
    narrator.narrate(
      (f) =>
        sentenceOf`${f.waited(3)}, and ${f.leads(2)}. ${f.requested(2, 'green')}, and ${f.isChosen('green')}.`,
      'After a failed campaign, a replica backs off for a random time, which breaks the symmetry. Outside this lesson, a replica also probes whether it could win before it campaigns (pre-vote in Raft), so duels are rare.',
    );
  },
};
