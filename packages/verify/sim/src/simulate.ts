/** `kvd/log/test`: deterministic simulation testing of an application's state machine. */
import { setImmediate } from 'node:timers/promises';
import type { Machine } from '@kvd/machine';
import { checkOptionNames, KvdError } from '@kvd/protocol';
import type { Application } from './application/application.js';
import { Mistake } from './application/mistake.js';
import { runApplication } from './application/run-application.js';
import { asViolation, type Violation } from './checkers/violation.js';

const DEFAULT_SEEDS = 100;

/** The commands that a machine applies. */
export type CommandOf<M extends Machine<never>> = Parameters<M['apply']>[0];

/** A value as `as const` types it. It serves as a command, because `apply()` receives a copy. */
export type DeepReadonly<T> = T extends Date | Uint8Array
  ? T
  : { readonly [Key in keyof T]: DeepReadonly<T[Key]> };

/** The options of {@link simulate}. */
export interface SimulateOptions<
  M extends Machine<never> = Machine,
  Command = CommandOf<M>,
  Previous extends Machine<never> = never,
  Listed extends () => Machine<never> = never,
> {
  /**
   * Creates a machine in its initial state, which shares no state with any other. It is called for every start of a
   * simulated replica. A machine with `durableIndex()` needs new, empty storage each time, such as a temporary
   * directory. So the simulation does not test whether that storage survives a crash. The state is examined after
   * every command, so keep it small.
   */
  readonly machine: () => M;
  /**
   * Creates a machine of the program that `machine` replaces, to test a deployment and its migrations. A list has several programs,
   * the oldest first. The cluster begins with the first, and is upgraded to each next one, a replica at a time and under faults.
   * Replicas are restarted after each migration.
   *
   * All programs get the same commands. Each must give the results of its predecessor for commands of that one's version, and have
   * all its migrations. `invariant` and `state` see only machines of the last program, once they have been migrated.
   */
  readonly previous?: (() => Previous) | readonly Listed[];
  /**
   * Creates a command. `random()` returns a number from 0 up to 1, and must be its only source of variation. A seed
   * applies about 50 commands, so draw from a few keys, and include commands that delete or are rejected.
   */
  readonly command: (random: () => number) => Command;
  /** Called on every replica after each command, restore and migration. It fails by throwing or returning false, synchronously. */
  readonly invariant?: (machine: M) => unknown;
  /**
   * Returns the state on which replicas must agree, synchronously: primitives, arrays, objects, Maps, Sets, Dates and
   * typed arrays, up to ten levels deep. The order of keys does not matter.
   *
   * By default, two things are compared instead:
   * - The public fields and getters that `apply()` changes, unless the machine has `durableIndex()`.
   * - The bytes of snapshots, apart from their order, among replicas that last restored the same snapshot, or none.
   *
   * Set it if those may rightly differ, as with a cache in a public field, or a snapshot that is encrypted or has a
   * timestamp. Also set it to expose private state that neither results nor the invariant reveal.
   */
  readonly state?: (machine: M) => unknown;
  /** Called once for each machine that is no longer used, to close and remove its files. It may be asynchronous. */
  readonly dispose?: (machine: M | Previous | ReturnType<Listed>) => unknown;
  /** The number of runs, with consecutive seeds. Default: 100, or 1 if `seed` is given. */
  readonly seeds?: number;
  /** The seed of the first run. Pass that of a {@link SimulationError} to repeat its run. Default: 1. */
  readonly seed?: number;
}

/** What the runs have done, in total. */
export interface SimulationSummary {
  /** The number of runs. */
  readonly seeds: number;
  /** The commands that were applied, including rejected ones. */
  readonly commands: number;
  /** How often a replica restored a snapshot. */
  readonly restores: number;
}

/** A run has failed. The message says what differed where. If the application's code threw, `cause` is its exception. */
export class SimulationError extends Error {
  override readonly name = 'SimulationError';

  /** Creates the error for the run with this seed. */
  constructor(
    /** Repeats the run, with the same release of kvd. */
    readonly seed: number,
    message: string,
    options?: { readonly cause?: unknown },
  ) {
    super(message, options);
  }
}

/**
 * Runs a state machine on the code of `kvd/log`, in simulated clusters with a virtual clock, network and disks. Each seed
 * determines a cluster, its commands, and its faults: crashes, pauses, partitions, lost and reordered messages, clock
 * jumps, suspended machines, failing, damaged and wiped disks, and changes of members. A run checks that:
 *
 * - all replicas have the same results and the same state, and the invariant holds;
 * - a rejected command changes nothing, except a field that records its index;
 * - each acknowledged command was applied once, those of one replica in order, and reads are linearizable;
 * - `entries()` yields what `apply()` got, and `hash()` and `nextTimer()` are equal for equal states;
 * - timers fire, never early, and their commands clear them. The clocks jump ahead to reach distant timers;
 * - every member recovers once the faults have ended.
 *
 * It then replays the commands on a few additional replicas, to test that `apply()` is deterministic, that a snapshot is
 * complete and does not see later commands, and that `restore()` replaces any state, even a newer one.
 *
 * `snapshot()` and `restore()` may do real I/O, during which virtual time stands still. No global is replaced, so a
 * machine that reads the real clock fails again with the same seed, but perhaps at another index.
 *
 * @example
 * await simulate({
 *   machine: () => new Ledger(),
 *   command: (random) => ({ account: `a${Math.floor(random() * 5)}`, cents: 5 }),
 *   invariant: (ledger) => assert(ledger.total >= 0),
 * });
 *
 * @throws SimulationError for the first seed that fails
 * @throws KvdError KVD_BAD_REQUEST if an option is invalid
 */
export async function simulate<
  M extends Machine<never>,
  // Without `const`, TypeScript widens the tag of `{ op: 'add' }` to a string before it knows the machine.
  const Command extends CommandOf<M> | DeepReadonly<CommandOf<M>> = CommandOf<M>,
  Previous extends Machine<never> = never,
  Listed extends () => Machine<never> = never,
>(options: SimulateOptions<M, Command, Previous, Listed>): Promise<SimulationSummary> {
  checkOptions(options);
  const { seed: firstSeed = 1, seeds = options.seed === undefined ? DEFAULT_SEEDS : 1 } = options;
  const { previous = [], ...others } = options;
  const application: Application<M> = {
    ...others,
    machine: () => options.machine(),
    previous: (typeof previous === 'function' ? [previous] : previous).map((create) => () => create()),
  };
  const summary = { seeds, commands: 0, restores: 0 };
  for (let run = 0; run < seeds; run++) {
    const seed = firstSeed + run;
    const outcome = await runApplication(application, seed).catch((error: unknown) => {
      throw errorOf(seed, asViolation(error), '');
    });
    if (outcome.violation !== null) throw errorOf(seed, outcome.violation, outcome.likelyCause);
    summary.commands += outcome.commands;
    summary.restores += outcome.restores;
    // A run need not yield to the event loop, on which the caller's timers depend.
    await setImmediate();
  }
  return summary;
}

function checkOptions<
  M extends Machine<never>,
  Previous extends Machine<never>,
  Listed extends () => Machine<never>,
>(options: SimulateOptions<M, unknown, Previous, Listed>): void {
  checkOptionNames('simulate()', options, [
    'machine',
    'previous',
    'command',
    'invariant',
    'state',
    'dispose',
    'seeds',
    'seed',
  ]);
  const check = (isValid: boolean, problem: string): void => {
    if (!isValid) throw new KvdError('KVD_BAD_REQUEST', `simulate(): ${problem}`);
  };
  for (const name of ['machine', 'command'] as const)
    check(typeof options[name] === 'function', `${name} must be a function that creates a ${name}`);
  for (const name of ['invariant', 'state', 'dispose'] as const)
    check(['undefined', 'function'].includes(typeof options[name]), `${name} must be a function`);
  const { previous = [], seed = 1, seeds = 1 } = options;
  const programs: unknown[] = Array.isArray(previous) ? [...previous] : [previous];
  check(
    programs.every((each) => typeof each === 'function'),
    'previous must be a function, or a list of functions',
  );
  check(Number.isSafeInteger(seed) && seed >= 0, 'seed must be an integer of at least 0');
  check(Number.isSafeInteger(seeds) && seeds >= 1, 'seeds must be a positive integer');
}

function errorOf(seed: number, violation: Violation, likelyCause: string): SimulationError {
  const lines = [`seed ${seed}: ${violation.message}`];
  if (likelyCause !== '') lines.push(`Likely cause: ${likelyCause}`);
  if (!(violation instanceof Mistake))
    lines.push(`This is a check of the log itself (${violation.rule}). Please report it as a bug in kvd.`);
  else if (['state', 'snapshot', 'rejection'].includes(violation.rule))
    lines.push('If replicas may differ in this, say what to compare with the option `state`.');
  lines.push(`To repeat this run, pass { seed: ${seed} }.`);
  return new SimulationError(seed, lines.join('\n'), 'cause' in violation ? { cause: violation.cause } : {});
}
