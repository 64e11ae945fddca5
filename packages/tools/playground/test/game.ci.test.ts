/**
 * Tests the playground without a browser: its exercises, and that a player cannot make correct replicas violate safety.
 */
import { test } from 'tap';
import { Random } from '../../../verify/sim/src/run/random.js';
import { EXERCISES } from '../src/exercises.js';
import { messageNameOf, type GameSnapshot } from '../src/game.js';
import { replayRun } from '../src/link.js';
import { scaled } from '../../../../test/support/scale.js';

for (const [broken, exercise] of Object.entries(EXERCISES)) {
  test(`${broken}: the "show me" moves cause a violation, all of them are needed, and they are harmless with the rule intact`, async (t) => {
    const run = { replicas: exercise.replicas, broken, moves: exercise.solution.split(' ') };
    const { views } = await replayRun(run);
    t.same(views.map(({ verdict }) => verdict !== null).indexOf(true), run.moves.length);
    for (const [index, move] of run.moves.entries()) {
      const shorter = await replayRun({ ...run, moves: run.moves.toSpliced(index, 1) });
      t.equal(shorter.views.at(-1)?.verdict, null, `without ${move}`);
    }
    const correct = await replayRun({ ...run, broken: '' });
    t.same([correct.views.at(-1)?.verdict, correct.world.violation], [null, null]);
  });
}

test('all rules hold under random moves, and the same moves give the same run', async (t) => {
  for (let seed = 1; seed <= scaled(3, 6); seed++) {
    const random = new Random(seed, 'player');
    const replicas = [3, 5, 7][seed % 3] ?? 3;
    const game = await replayRun({ replicas, broken: '', moves: [] });
    t.equal(game.views[0]?.replicas[0]?.state, 'leads');
    const moves: string[] = [];
    while (moves.length < 150) {
      const { inFlight } = game.views.at(-1) as GameSnapshot;
      const [a, b] = [0, 1].map(() => Math.floor(random.between(1, replicas + 1)));
      const atReplica = random.pick(
        'put put put get stand start start start kill pause stall wipe'.split(' '),
      );
      const move =
        inFlight.length > 0 && random.chance(0.7)
          ? `${random.pick(['pass', 'pass', 'pass', 'pass', 'drop', 'double'])}.${messageNameOf(random.pick(inFlight))}`
          : random.pick([
              `${atReplica}.${a}`,
              `${atReplica}.${a}`,
              `${atReplica}.${a}`,
              `cut.${a}.${b}`,
              `quorum.${a}.${b}`,
              'wait',
            ]);
      moves.push(move);
      await game.play(move);
    }
    t.same(
      [game.views.at(-1)?.verdict, game.world.violation?.message],
      [null, undefined],
      `seed ${seed}: ${moves.join('+')}`,
    );
    const again = await replayRun({ replicas, broken: '', moves });
    t.equal(again.world.eventLog.digest, game.world.eventLog.digest, `seed ${seed}`);
  }
});

test('a value counts as chosen only once the accept quorum of its slot has it on disk', async (t) => {
  const change = ['quorum.1.3', ...Array<string>(8).fill('next')];
  const game = await replayRun({ replicas: 3, broken: '', moves: [...change, 'put.1'] });
  const withTwo = await game.play('pass.accept.1.2');
  t.match(withTwo.quorums, { accept: 3, prepare: 1 });
  t.same(withTwo.chosen.at(-1), { slot: 4, values: [] });
  t.same((await game.play('pass.accept.1.3')).chosen.at(-1), { slot: 4, values: ['blue'] });
});

test('an impossible move is reported as impossible', async (t) => {
  const { views } = await replayRun({
    replicas: 3,
    broken: '',
    moves: ['pass.accept.1.2', 'put.9', 'start.1', 'quorum.1.0', 'quorum.1.4', 'quorum.1', 'fly'],
  });
  for (const { narration } of views.slice(1)) t.match(narration, [/is not possible here/]);
  await t.rejects(replayRun({ replicas: 3, broken: 'gravity', moves: [] }), /unknown rule 'gravity'/);
});
