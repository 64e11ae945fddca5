/**
 * Tests that a program keeps the rules of the one that it replaces. A cluster applies only a few commands before its upgrade, so
 * this gives many more to one machine of each program, all of the old version.
 */
import { isDeepStrictEqual } from 'node:util';
import { decodeValue, encodeValue } from '@kvd/machine';
import type { Random } from '../run/random.js';
import { type Application, drawCommand } from './application.js';
import { CHANGED_RULES } from './checked-machine.js';
import { show } from './fields.js';
import type { MachinePool, OpenedMachine } from './machine-pool.js';
import { Mistake } from './mistake.js';
import { applyTo, type Effects, eventsOf, hashOf, inTransaction, showOutcome, timerOf } from './reference.js';

const COMMANDS = 100;
const START_MS = Date.UTC(2030, 0);
const MEAN_PAUSE_MS = 1_000;

/** @throws Mistake */
export async function testOldRules(
  application: Application,
  pool: MachinePool,
  random: Random,
): Promise<void> {
  for (let program = 1; program <= pool.lastProgram; program++) {
    const { older, newer, position } = await pool.openPair(program);
    const [olderName, newerName] = [pool.nameOf(program - 1), pool.nameOf(program)];
    let timeMs = START_MS;
    for (let index = 1; index <= COMMANDS; index++) {
      timeMs += Math.ceil(random.exponential(MEAN_PAUSE_MS));
      const context = { index, timeMs, version: position.version };
      const timer = timerOf(older.machine, index - 1, olderName);
      const isDue = timer !== null && timer.atMs <= timeMs;
      const bytes = isDue ? encodeValue(timer.command) : drawCommand(application, random);
      const apply = ({ machine }: OpenedMachine, who: string): Effects => {
        const outcomes: Effects[] = [];
        inTransaction(machine, who, () => {
          outcomes.push(applyTo(machine, bytes, context, who));
          return index;
        });
        return outcomes[0] as Effects;
      };
      const [expected, actual] = [apply(older, olderName), apply(newer, newerName)];
      const call = (): string => `apply(${show(decodeValue(bytes))}) of version ${context.version}`;
      if (!isDeepStrictEqual(actual.outcome, expected.outcome))
        throw new Mistake(
          'result',
          `the result of ${call()} differs at index ${index}\n  ${olderName}: ${showOutcome(expected.outcome)}\n  ${newerName}: ${showOutcome(actual.outcome)}${CHANGED_RULES}`,
        );
      if (!isDeepStrictEqual(eventsOf(actual), eventsOf(expected)))
        throw new Mistake(
          'events',
          `the events of ${call()} differ at index ${index}\n  ${olderName}: ${show(eventsOf(expected))}\n  ${newerName}: ${show(eventsOf(actual))}${CHANGED_RULES}`,
        );
      const hashes = [hashOf(older.machine, context, olderName), hashOf(newer.machine, context, newerName)];
      if (!hashes.includes(null) && hashes[0] !== hashes[1])
        throw new Mistake(
          'hash',
          `hash() differs between ${olderName} and ${newerName} after ${call()} at index ${index}${CHANGED_RULES}`,
        );
    }
    await pool.dispose(older.machine);
    await pool.dispose(newer.machine);
  }
}
