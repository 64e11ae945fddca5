/**
 * Defines the `kvctl member` commands, and parses their operands (positional arguments) into a `MemberChange`, the
 * request that is sent to the cluster. `kvctl member plan CHANGE…` previews a change with the same operands. The
 * handlers are in commands/members.ts, which is imported only when one of them runs.
 */
import { MEMBERS_MAX, type MemberChange, whyInvalidSite } from '@kvd/store-protocol';
import { usage } from '../../errors.js';
import { flag, optionalText, secondsAsMs, parseInteger } from '../option-kinds.js';
import { REPLICA_ID_MAX } from '../peers.js';
import { command, type OptionKind, lazy, type AnyCommandRow, type CommandRows } from '../command-table.js';
import { CONNECTION_OPTIONS } from './globals.js';

const members = () => import('../../commands/members.js');

const DEFAULT_WAIT_SECONDS = '300';
const WAIT_MS_MAX = 86_400_000;

/** The operands and help text of each membership change. */
const MEMBER_CHANGES = {
  add: { operands: '<id>', summary: 'add a replica that is waiting to join' },
  remove: { operands: '<id>', summary: 'remove a replica, which then stops' },
  promote: { operands: '<id>', summary: 'promote a learner to voter once it has caught up' },
  demote: { operands: '<id>', summary: 'demote a voter to learner, which only serves reads' },
  replace: { operands: '<old> <new>', summary: 'add NEW, and remove OLD once NEW votes' },
  readmit: { operands: '<id>', summary: 'let a replica that lost its disk vote again' },
  quorum: { operands: '<size>', summary: 'set how many replicas must accept each value' },
  'move-leader': { operands: '[id]', summary: 'transfer leadership to a replica' },
  'prefer-leader': { operands: '[sites]', summary: 'set or show the sites at which the leader should be' },
} as const;

/** Help for a change that needs more than a line. */
const DETAILS: Readonly<Partial<Record<string, string>>> = {
  add: 'Start the replica first, with kvctl cluster add or kvd --join. It votes once it has caught up.',
  readmit: [
    'Replicas are readmitted automatically unless kvd runs with --readmit manual.',
    'Until then, the replica is a learner, and serves stale reads.',
    'It does not regain its vote while another process with the same id is running, or if a majority has lost its disks.',
  ].join(' '),
  quorum: 'SIZE is a number of replicas. The word majority, or 0, restores the default.',
  'move-leader': [
    'Without ID, leadership goes to the best candidate.',
    'If the target stalls, the transfer is retried, and each failed attempt leaves the cluster without a leader for one election timeout.',
    'If the target is unreachable or fails repeatedly, the command fails with KVD_MEMBERS_REFUSED and exit code 4. Any other voter may then be the leader.',
    'A leader that is moved away from the preferred site is pinned: it stays until it fails, or until the leader preference is set again, even to the same list.',
  ].join(' '),
  'prefer-leader': [
    'SITES is a list such as berlin,paris, best first. Sites that are left out rank last.',
    'The word none clears the preference. Without SITES, the preference is printed. A site without members requires --force.',
    'The preference is stored in the cluster, so it outlasts restarts, upgrades and restores.',
    'It passes over a voter that is catching up, is repairing its state, or has a full or much slower disk.',
    'From the second time that a site loses leadership to a worse one, each loss doubles its hold-down time, up to 64 times kvd --leader-hold-down-ms (flap damping).',
    'The crash of one replica does not count while another voter at its site is running.',
    'The losses are forgotten when the site has had none for twice that maximum, or when the preference is set again.',
  ].join(' '),
};

type ChangeName = keyof typeof MEMBER_CHANGES;
const CHANGE_NAMES = Object.keys(MEMBER_CHANGES) as ChangeName[];

const learner = flag('add the replica as a learner, and do not promote it to voter');
const force = flag('apply the change even if no quorum will be reachable; unsafe changes are still rejected');
/** --wait SECONDS, parsed into ms. yargs passes `false` for --no-wait, which becomes 0. */
export const wait: OptionKind<number> = {
  yargs: () => ({
    default: DEFAULT_WAIT_SECONDS,
    describe: `seconds to wait for completion before exiting with 1; --no-wait: do not wait [${DEFAULT_WAIT_SECONDS}]`,
    coerce: (value: unknown) => (value === false ? 0 : secondsAsMs('--wait', String(value), 0, WAIT_MS_MAX)),
  }),
};

/** Builds the command definition (help, options and handler) of one change, such as `member add <id>`. */
function changeRow(name: ChangeName): AnyCommandRow {
  const operands = MEMBER_CHANGES[name].operands.match(/\w+/g) ?? [];
  return command({
    summary: MEMBER_CHANGES[name].summary,
    globalOptions: CONNECTION_OPTIONS,
    options: { force, wait, ...(name === 'add' && { learner }) },
    epilogue: DETAILS[name] ?? '',
    run: async (context, args) => {
      // yargs stores each operand under its name. Collect those that were given, in order.
      const typed = operands.flatMap((operand) => (Reflect.get(args, operand) as string | undefined) ?? []);
      if (name === 'prefer-leader' && typed.length === 0) {
        if (args.force)
          throw usage('--force requires a list of sites, as in: kvctl member prefer-leader berlin');
        return (await members()).memberPreference(context);
      }
      const change = parseChange([name, ...typed], Reflect.get(args, 'learner') === true);
      return (await members()).memberChange(context, change, { force: args.force, waitMs: args.wait });
    },
  });
}

export const MEMBER_COMMANDS: CommandRows = {
  'member list': command({
    summary: 'list the members and show the fault tolerance',
    globalOptions: CONNECTION_OPTIONS,
    epilogue: 'Replicas that are waiting to be added are also listed.',
    run: lazy(members, 'memberList'),
  }),
  'member plan [change] [id] [new]': command({
    summary: 'preview a membership change (dry run)',
    globalOptions: CONNECTION_OPTIONS,
    options: {
      change: optionalText(`one of ${CHANGE_NAMES.join(', ')}`),
      id: optionalText('the first argument of the change, as in: plan remove 3'),
      new: optionalText('the second argument of the change, as in: plan replace 3 6'),
      learner,
      force,
    },
    epilogue: [
      'Exits with 1 when the change would be refused; the change itself would exit with 4.',
      'In a cluster with sites, it also predicts the latency of a put for each possible leader site, with or without a change.',
      'The prediction uses the measured round trips and disk latencies, and assumes that clients are next to the replicas of their site.',
      'The best leader site has the lowest mean over all sites. If most clients are at one site, compare the values in its column instead.',
      'A question mark means that a round trip has not been measured, usually because a site is down.',
      'To evaluate a new site, start a replica there with --join and --site, and plan its addition.',
      'In JSON, the predictions are in the field `layout` of the result and of each step.',
    ].join(' '),
    run: async (context, args) => {
      const words = [args.change, args.id, args.new].filter((word) => word !== undefined);
      if (words.length === 0 && (args.learner || args.force))
        throw usage('--learner and --force require a change, as in: kvctl member plan add 4 --learner');
      const change = words.length === 0 ? null : parseChange(words, args.learner);
      return (await members()).memberPlan(context, change, args.force);
    },
  }),
  ...Object.fromEntries(
    CHANGE_NAMES.map((name) => [`member ${name} ${MEMBER_CHANGES[name].operands}`, changeRow(name)]),
  ),
};

/**
 * Parses a membership change from command-line words.
 * @throws CliError usage
 */
export function parseChange(words: readonly string[], isLearner: boolean): MemberChange {
  const [name, ...rest] = words;
  const change = changeOf(name ?? '', rest, isLearner);
  if (isLearner && change.type !== 'add') throw usage('--learner can only be used with add');
  // `replace` is sent as an `add` whose `replaces` is the old replica's id. In a plain `add`, that field is 0.
  if (isLearner && change.type === 'add' && change.replaces !== 0)
    throw usage('--learner can only be used with add: a replacement votes like the replica that it replaces');
  return change;
}

function changeOf(name: string, words: readonly string[], isLearner: boolean): MemberChange {
  const replica = (index: number): number => parseInteger('replica', words[index], 1, REPLICA_ID_MAX);
  const [min, max] = operandCountsOf(name);
  if (words.length < min || words.length > max)
    throw usage(`${name} takes ${MEMBER_CHANGES[name as ChangeName].operands}`);
  switch (name as ChangeName) {
    case 'add':
      // A replica always joins as a learner. `promote` makes it a voter once it has caught up.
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
      // The cast only satisfies the compiler: these four changes have the same fields.
      return { type: name as 'remove', replicaId: replica(0) };
    case 'quorum': {
      const size = words[0] === 'majority' ? 0 : parseInteger('size', words[0], 0, MEMBERS_MAX);
      // The size of the Paxos phase-2 quorum. 0 means a majority.
      return { type: 'accept-quorum', size };
    }
    case 'move-leader':
      // Replica 0 lets the cluster pick the new leader.
      return { type: 'move-leader', replicaId: words.length === 0 ? 0 : replica(0) };
    case 'prefer-leader':
      return { type: 'prefer-leader', sites: parseSites(words[0]) };
  }
}

/** @throws CliError usage */
function parseSites(list = ''): string[] {
  if (list === '') throw usage('prefer-leader takes a list of sites, such as berlin,paris, or the word none');
  if (list === 'none') return [];
  const sites = list.split(',').map((site) => site.trim());
  for (const [index, site] of sites.entries()) {
    const reason = whyInvalidSite(site);
    if (reason !== '') throw usage(`invalid site '${site}': ${reason}`);
    if (sites.indexOf(site) < index) throw usage(`the site ${site} is listed twice`);
  }
  return sites;
}

/**
 * The minimum and maximum number of operands of a change.
 * @throws CliError usage if there is no such change
 */
function operandCountsOf(name: string): [least: number, most: number] {
  if (!CHANGE_NAMES.includes(name as ChangeName))
    throw usage(`unknown change '${name}': expected one of ${CHANGE_NAMES.join(', ')}`);
  const { operands } = MEMBER_CHANGES[name as ChangeName];
  // Required operands are written <id>, optional ones [id].
  return [operands.match(/</g)?.length ?? 0, operands.split(' ').length];
}
