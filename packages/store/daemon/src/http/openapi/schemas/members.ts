/** The schemas of membership changes and reports (members.ts and members-json.ts in @kvd/protocol). */
import { MEMBERS_MAX, REPLICA_ID_MAX, SITE_BYTES_MAX } from '@kvd/store-protocol';
import {
  arrayOf,
  boolean,
  closedObject,
  component,
  enumOf,
  integer,
  nullable,
  number,
  object,
  string,
} from '../json-schema.js';
import { MEMBER_ROLE } from './common.js';
import { HOLDS_UPGRADE, LEADER_PINNED, PREFERRED_SITES, SITE_LAYOUT, SITE_NAME } from './sites.js';

const MEMBER_CHANGE = component(
  'MemberChange',
  'A change of the membership. It states the desired result, so it is safe to retry.',
  closedObject(
    {
      type: enumOf(
        [
          'add',
          'remove',
          'promote',
          'demote',
          'readmit',
          'move-leader',
          'accept-quorum',
          'prefer-leader',
          'finalize-upgrade',
        ],
        '`promote` makes a learner a voter, and `demote` does the opposite. `readmit` accepts a member that has ' +
          'lost its disk. `move-leader` without `id` picks the best candidate. `finalize-upgrade` raises the cluster ' +
          'version although replicas run with `--hold-upgrade`.',
      ),
    },
    {
      id: integer(
        'The replica. Optional for `move-leader`, and not allowed for `accept-quorum`, `prefer-leader` and `finalize-upgrade`.',
        0,
        REPLICA_ID_MAX,
      ),
      promote: boolean('For `add`: make the replica a voter once it has caught up. Default: true.'),
      replaces: integer('For `add`: the member that leaves in the same step.', 0, REPLICA_ID_MAX),
      size: integer(
        'For `accept-quorum`: how many members must accept a write. 0: a majority.',
        0,
        MEMBERS_MAX,
      ),
      sites: {
        ...arrayOf(
          { ...string(), minLength: 1, maxLength: SITE_BYTES_MAX },
          'For `prefer-leader`: the sites at which the leader should be, best first. Empty: no preference.',
        ),
        maxItems: MEMBERS_MAX,
      },
    },
  ),
);

export const MEMBERS_REQUEST = component(
  'MembersRequest',
  'A request to change the membership.',
  closedObject(
    {},
    {
      change: MEMBER_CHANGE,
      plan: boolean('A dry run: only report the steps.'),
      force: boolean(
        'Make the change even if no quorum is reachable afterward, or if a preferred site has no members.',
      ),
    },
  ),
);

const TOLERANCE = component(
  'Tolerance',
  'The failures that a configuration survives.',
  object({
    voters: integer('The number of members that vote.'),
    acceptQuorum: integer('How many members must accept a write.'),
    prepareQuorum: integer('How many members must take part in an election.'),
    crashes: integer('How many voting members may be down at once.'),
    lostDisks: integer('How many disks may be lost at once without losing acknowledged writes.'),
    reachable: integer('How many members can vote now.'),
    crashesNow: integer(
      'How many more voting members may fail now. Negative: there is no quorum.',
      -MEMBERS_MAX,
    ),
  }),
);

const REPLICA = {
  id: integer(),
  address: string(),
  incarnation: string('The id of its data directory.'),
  lag: nullable(integer('How many slots it is behind the leader.')),
};
const MEMBER = component(
  'Member',
  'A member, as the leader sees it.',
  object(
    {
      ...REPLICA,
      role: MEMBER_ROLE,
      promoteTo: nullable(MEMBER_ROLE),
      replaces: integer('The member that leaves when this one is promoted, or 0.'),
      leader: boolean(),
      reachable: boolean('Whether the leader is connected to it.'),
      durableThrough: nullable(integer('Its disk holds all chosen values up to this slot.')),
      slowMs: nullable(number('The latency of a synced write on its disk.')),
      stranger: string('Another incarnation that is connected under this id, or empty.'),
      note: string('What is wrong with the member, or empty.'),
    },
    {
      site: SITE_NAME,
      roundTripMs: nullable(number('The round trip to the leader. Measured only in a cluster with sites.')),
      level: nullable(integer('The highest cluster version that it supports, if it is connected.')),
      holdsUpgrade: HOLDS_UPGRADE,
    },
  ),
);
const WAITING_REPLICA = component(
  'WaitingReplica',
  'A replica that is connected but is not a member.',
  object({ ...REPLICA, witness: boolean() }),
);
const PLAN_STEP = component(
  'PlanStep',
  'One step of a membership change.',
  object(
    {
      what: string('A description of the step.'),
      during: TOLERANCE,
      after: TOLERANCE,
      refused: string('Why the change is rejected, or empty.'),
      forceable: boolean('Whether `force` would allow it.'),
      warnings: arrayOf(string()),
    },
    { layout: SITE_LAYOUT },
  ),
);

export const MEMBERS_REPORT = component(
  'MembersReport',
  'The members of the cluster, and its fault tolerance.',
  object(
    {
      slot: integer('The slot in which the latest configuration was chosen.'),
      inForce: boolean('Whether that configuration has taken effect.'),
      done: boolean('Whether the latest change is complete.'),
      leader: integer('The id of the leader.'),
      chosenThrough: integer('All slots up to this one are chosen.'),
      acceptQuorum: integer('The configured accept quorum. 0: a majority.'),
      readmit: enumOf(['auto', 'manual'], 'How a member that returns with an empty disk is accepted.'),
      tolerance: TOLERANCE,
      members: arrayOf(MEMBER),
      waiting: arrayOf(WAITING_REPLICA),
      steps: arrayOf(PLAN_STEP, 'What the change did or, with `plan`, would do.'),
      message: string('The result of the change, for people.'),
    },
    {
      level: integer('The cluster version.'),
      preferredSites: PREFERRED_SITES,
      leaderPinned: LEADER_PINNED,
      layout: SITE_LAYOUT,
    },
  ),
);
