/** The schema of GET /v1/status (statusJson() in admin-routes.ts). */
import {
  arrayOf,
  boolean,
  component,
  enumOf,
  integer,
  nullable,
  number,
  object,
  string,
} from '../json-schema.js';
import { MEMBER_ROLE, PAXOS_ROLE } from './common.js';
import { HOLDS_UPGRADE, LEADER_PINNED, PREFERRED_SITES, SITE_LAYOUT, SITE_NAME } from './sites.js';
import { COMMAND_SUMMARY } from './slot.js';

const STATUS_MEMBER = component(
  'StatusMember',
  'A member, as this replica sees it.',
  object(
    {
      id: integer(),
      address: string(),
      role: MEMBER_ROLE,
      incarnation: string('The id of its data directory.'),
      connected: boolean(),
      chosenThrough: integer(),
      level: nullable(integer('The highest cluster version that it supports.')),
    },
    {
      holdsUpgrade: boolean('True if it is connected, and was started with `--hold-upgrade`.'),
      site: SITE_NAME,
      roundTripMs: nullable(
        number('The round trip from this replica. Measured only in a cluster with sites.'),
      ),
    },
  ),
);
const RETAINED_HISTORY = component(
  'RetainedHistory',
  'How much history the replica retains.',
  object({
    ms: number('The history reaches back at least this far.'),
    bytes: integer(),
    bytesMax: integer('0 if there is no size limit, as under a policy that keeps everything.'),
    keepRevisions: integer(),
    programsCompactRevision: integer(
      'The history of the keys below `kvd/` is compacted up to this revision.',
    ),
  }),
);
const TOKEN_LOAD = component(
  'TokenLoad',
  'The load that one token causes.',
  object({
    token: string('The name of the token.'),
    requestsPerSecond: number(),
    bytesPerSecond: number(),
    heldBack: boolean('Whether its requests were throttled in favor of other tokens.'),
  }),
);
const APPLY_FAILURE = component(
  'ApplyFailure',
  'Present while the replica cannot apply a slot. Only admins see `details`.',
  object(
    {
      slot: integer(),
      index: nullable(
        integer('The position of the command in the slot, or null if the failure is outside any command.'),
      ),
      type: nullable(string('The type of the command.')),
      error: string('The class of the exception.'),
    },
    { details: object({ command: nullable(COMMAND_SUMMARY), message: string(), stack: arrayOf(string()) }) },
  ),
);
const SNAPSHOT_TRANSFER = component(
  'SnapshotTransfer',
  'Present while the replica copies the state of another replica.',
  object({
    from: integer('The id of the other replica.'),
    bytes: integer('The bytes received so far.'),
    ofBytes: nullable(number('The estimated total size.')),
    leftMs: nullable(number('The estimated remaining time.')),
  }),
);
const DUPLICATE_REPLICA = component(
  'DuplicateReplica',
  'A replica id under which two processes run, on copies of one data directory.',
  object({ id: integer(), addresses: arrayOf(string()) }),
);
const REPAIR = component(
  'Repair',
  'Corruption that was found and repaired. `earlier` counts the repairs of that part which are no longer listed.',
  object(
    { atMs: number(), part: enumOf(['log', 'state', 'history']), reason: string() },
    { earlier: integer() },
  ),
);
const TLS_STATUS = component(
  'TlsStatus',
  'Present if the replica uses TLS.',
  object({
    mode: enumOf(['require', 'accept']),
    clients: enumOf(['optional', 'required'], 'Whether clients must present a certificate.'),
    certExpires: string(),
    caExpires: string(),
    problem: string('What is wrong with the certificate, or empty.'),
    plainConnections: integer('The number of open connections without TLS.'),
  }),
);

export const REPLICA_STATUS = component(
  'ReplicaStatus',
  "A replica's view of itself and the cluster. A client without a token gets a reduced status.",
  object(
    {
      id: integer(),
      role: enumOf(['leader', 'follower', 'candidate', 'learner', 'witness', 'founding', 'stopped']),
      ready: boolean('Whether the replica can serve linearizable requests, itself or through the leader.'),
      leader: integer('The id of the leader, or 0 if none is known.'),
      reachable: boolean('Always true.'),
      needsToken: boolean('Whether authentication is enabled.'),
    },
    {
      address: string(),
      reason: string('Why the replica is not an ordinary voter, or empty.'),
      clusterId: string(),
      incarnation: string('The id of its data directory.'),
      version: string('The release of kvd.'),
      uptimeMs: number(),
      exposure: string('Why unauthenticated clients can use this replica, or empty.'),
      ballot: string('The highest ballot that it has promised.'),
      chosenThrough: integer('All slots up to this one are known to be chosen.'),
      appliedThrough: integer('The last slot that was applied to the state.'),
      cutThrough: integer('The log is truncated up to this slot.'),
      configurationSlot: integer('The slot of the latest configuration.'),
      revision: integer('The current revision.'),
      compactRevision: integer('The history is compacted up to this revision.'),
      stateHash: string('The hash of the state at `appliedThrough`.'),
      level: integer('The cluster version.'),
      ownLevel: integer('The highest cluster version that this replica supports.'),
      dataLevel: integer('The cluster version that a release must support to open the data directory.'),
      holdsUpgrade: HOLDS_UPGRADE,
      site: SITE_NAME,
      preferredSites: PREFERRED_SITES,
      leaderPinned: LEADER_PINNED,
      layout: SITE_LAYOUT,
      members: arrayOf(STATUS_MEMBER),
      pendingRequests: integer(),
      watches: integer('The number of open watches.'),
      down: arrayOf(PAXOS_ROLE, 'The roles that fault injection has killed.'),
      history: RETAINED_HISTORY,
      busiest: arrayOf(TOKEN_LOAD, 'The tokens with the highest load.'),
      catchingUp: string('Present while the replica lags behind.'),
      copying: SNAPSHOT_TRANSFER,
      applyFailure: APPLY_FAILURE,
      roomLeftBytes: integer('Present if the disk is almost full: the free space.'),
      twins: arrayOf(DUPLICATE_REPLICA),
      repairs: arrayOf(REPAIR),
      unrepairedDamage: string(
        'Present while damaged slots of the log wait for a copy from another replica.',
      ),
      logKeptFrom: integer('The first slot that the replica can send to an archiver.'),
      clockOffsetMs: number(
        'Present if the clock differs from those of the others by half a second or more: how far it is ahead.',
      ),
      wallMs: integer("The replica's wall clock, in ms since 1970."),
      local: boolean('True in a local cluster, which allows fault injection.'),
      tls: TLS_STATUS,
    },
  ),
);
