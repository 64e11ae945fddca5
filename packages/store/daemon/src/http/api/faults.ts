/**
 * Declares the routes that inject faults. /v1/chaos (admin-routes.ts) makes a replica's Paxos roles
 * fail at random. /v1/local (local-routes.ts) kills or partitions the replicas of a development cluster on this
 * machine, and runs drills (scripted failure tests).
 *
 * The schema builders are `object(required, optional)`, `closedObject(required, optional)`, which forbids other
 * properties, and `integer(description, minimum)`. `component(name, description, schema)` defines a named schema.
 */
import { OK as OK_RESPONSE } from '@kvd/host';
import { ADMIN } from '@kvd/store-protocol';
import { CHAOS_MS_MAX, PAXOS_ROLES } from '../../options/option-table.js';
import { either, json, jsonLines } from '../openapi/content.js';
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
} from '../openapi/json-schema.js';
import { OK, PAXOS_ROLE, STATUS_OK } from '../openapi/schemas/common.js';
import { jsonBody } from '../request-body.js';
import { type Route, type Routes, withBody } from '../route.js';
import { chaosResponse, setChaos } from '../routes/admin-routes.js';
import { ACTIONS, PARTITION_SECONDS_MAX } from '../routes/console/local-routes.js';

const SLOW_MS_MAX = 60_000;
const DRILL_SECONDS_MAX = 600;
const DOWN = { down: arrayOf(PAXOS_ROLE, 'The roles that are down now.') };
const REPLICA_IDS = arrayOf(integer(undefined, 1));
const NOT_LOCAL = { 404: 'The replica is not part of a local cluster, or other machines can reach it.' };

const CHAOS_FIELDS = {
  failRate: { ...number('The probability of a failure in each interval.'), minimum: 0, maximum: 1 },
  intervalMs: integer('The length of the interval.', 10, CHAOS_MS_MAX),
  downMs: integer('How long a failed role stays down.', 1, CHAOS_MS_MAX),
  roles: { ...arrayOf(PAXOS_ROLE, 'The roles that may fail.'), minItems: 1, maxItems: PAXOS_ROLES.length },
};
const CHAOS_SETTINGS = component(
  'ChaosSettings',
  'Omitted settings are kept.',
  closedObject({}, CHAOS_FIELDS),
);
const CHAOS_STATUS = component(
  'ChaosStatus',
  'The settings of random failures.',
  object({ ...CHAOS_FIELDS, ...DOWN }),
);

const LOCAL_CLUSTER = component(
  'LocalCluster',
  'A cluster that kvctl runs on this machine.',
  object({
    directory: string(),
    replicas: arrayOf(
      object({
        id: integer(),
        address: string(),
        state: enumOf(['running', 'paused', 'cut-off', 'stopped']),
      }),
    ),
    drills: arrayOf(
      object({ name: string(), title: string(), skipped: nullable(string('Why it cannot run here.')) }),
    ),
    cuts: arrayOf(object({ between: REPLICA_IDS, endsInMs: number() }), 'The network links that are cut.'),
  }),
);
const LOCAL_ACTION = component(
  'LocalAction',
  'Either an action (`do`) or a `drill`.',
  closedObject(
    {},
    {
      do: enumOf(ACTIONS),
      replica: integer('The replica, for all actions except `cut` and `mend`.', 1),
      role: { ...PAXOS_ROLE, description: 'For `kill-role` and `restore-role`.' },
      ms: integer('For `slow-disk`: the delay of each write to the log.', 0, SLOW_MS_MAX),
      sides: {
        ...arrayOf({ ...REPLICA_IDS, minItems: 1 }, 'For `cut`: the sides of the network partition.'),
        minItems: 2,
      },
      drill: {
        ...string('The name of a drill, which runs on a separate cluster.'),
        pattern: '^[a-z0-9][a-z0-9-]*$',
      },
      seconds: integer(
        'The duration of a partition (default: 30) or a drill (default: 10).',
        1,
        DRILL_SECONDS_MAX,
      ),
    },
  ),
);
const DRILL_LINE = component(
  'DrillLine',
  'A progress message, or at the end the verdict and the report.',
  object(
    {},
    { progress: string(), verdict: string(), report: { type: 'object', additionalProperties: true } },
  ),
);

const CUT_OFF = { cutOff: boolean('Whether the replica is isolated from the other replicas.') };
const SLOW_DISK = { slowDiskMs: integer('The delay of each write to the log.', 0, SLOW_MS_MAX) };
const FAULTS = component(
  'Faults',
  'The faults that a replica injects into itself.',
  object({ ...CUT_OFF, cutFrom: REPLICA_IDS, ...SLOW_DISK, ...DOWN }),
);
const FAULT_CHANGES = component(
  'FaultChanges',
  'Omitted faults are left unchanged.',
  closedObject(
    {},
    {
      ...CUT_OFF,
      cut: closedObject({
        from: REPLICA_IDS,
        ms: integer('The time until the links heal.', 1, PARTITION_SECONDS_MAX * 1000),
      }),
      mend: { ...boolean('Heal all cut links.'), const: true },
      ...SLOW_DISK,
      kill: PAXOS_ROLE,
      restore: PAXOS_ROLE,
    },
  ),
);

/** Whether this replica belongs to a development cluster that only this machine can reach. */
const isLocal: Route['isAvailable'] = (response, { local }) => local?.isAvailableFor(response) ?? false;

export const FAULT_ROUTES: Routes = {
  'GET /v1/chaos': {
    operationId: 'getChaos',
    tag: 'debugging',
    summary: 'Get the settings of random failures',
    responses: { 200: json('The settings.', CHAOS_STATUS) },
    requiredPermissions: ADMIN,
    ignoresQuery: true,
    handler: (_, { chaos, replica }) => chaosResponse(chaos, replica.status()),
  },
  'PUT /v1/chaos': withBody({
    operationId: 'setChaos',
    tag: 'debugging',
    summary: 'Make roles of the replica fail at random',
    body: jsonBody('The settings to change.', CHAOS_SETTINGS),
    responses: { 200: json('The new settings.', CHAOS_STATUS) },
    requiredPermissions: ADMIN,
    handler: ({ body }, { chaos, replica }) => {
      setChaos(chaos, body);
      return chaosResponse(chaos, replica.status());
    },
  }),
  'POST /v1/chaos/campaign': {
    operationId: 'startElection',
    tag: 'debugging',
    summary: 'Make the replica campaign for leadership',
    responses: OK,
    requiredPermissions: ADMIN,
    ignoresQuery: true,
    handler: (_, { chaos }) => {
      chaos.campaign();
      return OK_RESPONSE;
    },
  },
  'GET /v1/local': {
    operationId: 'getLocalCluster',
    tag: 'debugging',
    summary: 'Describe the local cluster',
    responses: { 200: json('The cluster.', LOCAL_CLUSTER) },
    errors: NOT_LOCAL,
    requiredPermissions: ADMIN,
    isAvailable: isLocal,
    ignoresQuery: true,
    handler: (_, { local }) => local?.show(),
  },
  'POST /v1/local': withBody({
    operationId: 'runLocalAction',
    tag: 'debugging',
    summary: 'Inject a fault into the local cluster, or run a drill',
    body: jsonBody('The action.', LOCAL_ACTION),
    responses: {
      200: either(
        json('The action is complete.', STATUS_OK),
        jsonLines('A drill streams its progress.', DRILL_LINE),
      ),
    },
    errors: NOT_LOCAL,
    requiredPermissions: ADMIN,
    isAvailable: isLocal,
    ignoresQuery: true,
    handler: (call, { local }) => local?.runAction(call),
  }),
  'GET /v1/local/faults': {
    operationId: 'getLocalFaults',
    tag: 'debugging',
    summary: 'Get the faults of a replica in a local cluster',
    responses: { 200: json('The faults.', FAULTS) },
    errors: NOT_LOCAL,
    requiredPermissions: ADMIN,
    isAvailable: isLocal,
    ignoresQuery: true,
    handler: (_, { local }) => local?.showFaults(),
  },
  'PUT /v1/local/faults': withBody({
    operationId: 'setLocalFaults',
    tag: 'debugging',
    summary: 'Set the faults of a replica in a local cluster',
    body: jsonBody('The faults to change.', FAULT_CHANGES),
    responses: { 200: json('The new faults.', FAULTS) },
    errors: NOT_LOCAL,
    requiredPermissions: ADMIN,
    isAvailable: isLocal,
    ignoresQuery: true,
    handler: (call, { local }) => local?.setFaults(call.body),
  }),
};
