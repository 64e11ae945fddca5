/** Defines the `kvctl member` commands, and parses their operands into a membership change. */
import { MEMBERS_MAX, type MemberChange } from '@kvd/protocol';
import { usage } from '../../errors.js';
import { flag, maybe, secondsAsMs, wholeNumber } from '../option-kinds.js';
import { REPLICA_ID_MAX } from '../peers.js';
import { command, type OptionKind, late, type AnyCommandRow, type CommandRows } from '../command-table.js';
import { CONNECTS } from './globals.js';

const members = () => import('../../commands/members.js');

const DEFAULT_WAIT_SECONDS = '300';
const WAIT_MS_MAX = 86_400_000;

/** The operands and help text of each membership change. */
const CHANGES = {
  add: { words: '<id>', about: 'add a replica that is waiting to join' },
  remove: { words: '<id>', about: 'remove a replica, which then stops' },
  promote: { words: '<id>', about: 'promote a learner to voter once it has caught up' },
  demote: { words: '<id>', about: 'demote a voter to learner, which only serves reads' },
  replace: { words: '<old> <new>', about: 'add NEW, and remove OLD once NEW votes' },
  readmit: { words: '<id>', about: 'let a replica that lost its disk vote again' },
  quorum: { words: '<size>', about: 'set how many replicas must accept each value' },
  'move-leader': { words: '[id]', about: 'transfer leadership to a replica' },
} as const;

/** Help for a change that needs more than a line. */
const DETAILS: Readonly<Partial<Record<string, string>>> = {
  add: 'Start the replica first, with kvctl cluster add or kvd --join. It votes once it has caught up.',
  readmit: 'Replicas are readmitted automatically unless kvd runs with --readmit manual.',
  quorum: "SIZE 'majority' or 0 is a majority.",
  'move-leader': 'Without ID, leadership goes to the best candidate.',
};

type ChangeName = keyof typeof CHANGES;
const CHANGE_NAMES = Object.keys(CHANGES) as ChangeName[];

const learner = flag('keep it a learner (only with add)');
const force = flag('apply the change even if no quorum will be reachable; unsafe changes are still rejected');
const wait: OptionKind<number> = {
  yargs: () => ({
    default: DEFAULT_WAIT_SECONDS,
    describe: `seconds to wait for completion before exiting with 1; --no-wait: do not wait [${DEFAULT_WAIT_SECONDS}]`,
    coerce: (given: unknown) => (given === false ? 0 : secondsAsMs('--wait', String(given), 0, WAIT_MS_MAX)),
  }),
};

function changeRow(name: ChangeName): AnyCommandRow {
  const operands = CHANGES[name].words.match(/\w+/g) ?? [];
  return command({
    about: CHANGES[name].about,
    uses: CONNECTS,
    has: { force, wait, ...(name === 'add' && { learner }) },
    more: DETAILS[name] ?? '',
    run: async (context, args) => {
      const typed = operands.flatMap((operand) => (Reflect.get(args, operand) as string | undefined) ?? []);
      const change = readChange([name, ...typed], Reflect.get(args, 'learner') === true);
      return (await members()).memberChange(context, change, { force: args.force, waitMs: args.wait });
    },
  });
}

export const MEMBER: CommandRows = {
  'member list': command({
    about: 'list the members and show the fault tolerance',
    uses: CONNECTS,
    more: 'Replicas that are waiting to be added are also listed.',
    run: late(members, 'memberList'),
  }),
  'member plan [change] [id] [new]': command({
    about: 'preview a membership change (dry run)',
    uses: CONNECTS,
    has: {
      change: maybe(`one of ${CHANGE_NAMES.join(', ')}`),
      id: maybe('its first operand, as in: plan remove 3'),
      new: maybe('its second operand, as in: plan replace 3 6'),
      learner,
      force,
    },
    more: 'Exits with 1 when the change would be refused.',
    run: async (context, args) => {
      const words = [args.change, args.id, args.new].filter((word) => word !== undefined);
      if (words.length === 0 && (args.learner || args.force))
        throw usage('--learner and --force require a change, as in: kvctl member plan add 4 --learner');
      const change = words.length === 0 ? null : readChange(words, args.learner);
      return (await members()).memberPlan(context, change, args.force);
    },
  }),
  ...Object.fromEntries(
    CHANGE_NAMES.map((name) => [`member ${name} ${CHANGES[name].words}`, changeRow(name)]),
  ),
};

/**
 * Parses a membership change from command-line words.
 * @throws CliError usage
 */
export function readChange(words: readonly string[], isLearner: boolean): MemberChange {
  const [name, ...rest] = words;
  const change = changeOf(name ?? '', rest, isLearner);
  if (isLearner && change.type !== 'add') throw usage('--learner can only be used with add');
  if (isLearner && change.type === 'add' && change.replaces !== 0)
    throw usage('--learner can only be used with add: a replacement votes like the replica that it replaces');
  return change;
}

function changeOf(name: string, words: readonly string[], isLearner: boolean): MemberChange {
  const replica = (index: number): number => wholeNumber('replica', words[index], 1, REPLICA_ID_MAX);
  const [least, most] = operandCountsOf(name);
  if (words.length < least || words.length > most)
    throw usage(`${name} takes ${CHANGES[name as ChangeName].words}`);
  switch (name as ChangeName) {
    case 'add':
      return { type: 'add', replicaId: replica(0), promote: !isLearner, replaces: 0 };
    case 'replace': {
      const [old, successor] = [replica(0), replica(1)];
      if (old === successor)
        throw usage('replace: OLD and NEW are the same replica; if it lost its disk, wipe and restart it');
      return { type: 'add', replicaId: successor, promote: true, replaces: old };
    }
    case 'remove':
    case 'promote':
    case 'demote':
    case 'readmit':
      return { type: name as 'remove', replicaId: replica(0) };
    case 'quorum': {
      const size = words[0] === 'majority' ? 0 : wholeNumber('size', words[0], 0, MEMBERS_MAX);
      return { type: 'accept-quorum', size };
    }
    case 'move-leader':
      return { type: 'move-leader', replicaId: words.length === 0 ? 0 : replica(0) };
  }
}

/**
 * The minimum and maximum number of operands of a change.
 * @throws CliError usage if there is no such change
 */
function operandCountsOf(name: string): [least: number, most: number] {
  if (!CHANGE_NAMES.includes(name as ChangeName))
    throw usage(`unknown change '${name}': expected one of ${CHANGE_NAMES.join(', ')}`);
  const { words } = CHANGES[name as ChangeName];
  return [words.match(/</g)?.length ?? 0, words.split(' ').length];
}
