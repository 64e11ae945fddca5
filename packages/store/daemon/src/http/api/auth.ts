/** Declares the routes that manage tokens. */
import { ADMIN, NO_PERMISSIONS, TOKEN_RATE_MAX } from '@kvd/store-protocol';
import { json } from '../openapi/content.js';
import {
  arrayOf,
  boolean,
  bytes,
  closedObject,
  component,
  dateTime,
  enumOf,
  integer,
  object,
  oneProperty,
  string,
} from '../openapi/json-schema.js';
import { CONSISTENCY, TIMEOUT_HEADER, WRITE_HEADERS } from '../openapi/parameters.js';
import { OK } from '../openapi/schemas/common.js';
import { jsonBody } from '../request-body.js';
import { type Routes, withBody } from '../route.js';
import { getAuth, postAuth } from '../routes/auth-routes.js';

const NAME = { name: string('The name of the token.') };
const NAME_AND_ID = {
  ...NAME,
  id: {
    ...string("The first 16 bytes of the SHA-256 of the token's secret, in hex."),
    pattern: '^[0-9a-f]{32}$',
  },
};

const ACCESS = enumOf(['read', 'write', 'write-only', 'erase']);
const RANGE_PERMISSION = component(
  'RangePermission',
  'A permission on a range of keys.',
  closedObject(
    { access: ACCESS },
    { ...bytes('from', 'The first key.'), ...bytes('to', 'The exclusive end. Empty: no upper bound.') },
  ),
);
const PREFIX_PERMISSION = component(
  'PrefixPermission',
  'A permission on all keys with a prefix.',
  object({ access: enumOf(['read', 'write']) }, bytes('prefix', 'The prefix.')),
);

/** The fields that requests and responses share. */
const TOKEN_FIELDS = {
  admin: boolean('Whether the token may do everything.'),
  ranges: arrayOf(RANGE_PERMISSION),
  roles: arrayOf(string()),
  rate: integer('The limit on requests per second. 0: none.', 0, TOKEN_RATE_MAX),
  rateBytes: integer('The limit on bytes per second. 0: none.'),
  maxKeys: integer('The limit on stored keys. 0: none.'),
  maxBytes: integer('The limit on stored bytes. 0: none.'),
};
const TOKEN_SETTINGS = {
  ...TOKEN_FIELDS,
  read: arrayOf(string(), 'The prefixes that the token may read.'),
  write: arrayOf(string(), 'The prefixes that the token may write.'),
  erase: arrayOf(string(), 'The prefixes that the token may erase. Responses list them in `ranges`.'),
  allKeys: arrayOf(
    ACCESS,
    'The kinds of access that the token has to every key. An empty prefix, or a range with two empty ends, is refused. Responses show this permission as an empty prefix.',
  ),
  ends: integer('When the token expires, in ms since 1970. 0: never.'),
};
const TOKEN_REPORT = {
  ...TOKEN_FIELDS,
  grants: arrayOf(PREFIX_PERMISSION),
  used: component('TokenUsage', 'What a token stores.', object({ keys: integer(), bytes: integer() })),
};

const TOKEN = component(
  'Token',
  'A token with its permissions and limits.',
  object(
    { ...NAME, created: dateTime('When the token was created.') },
    {
      ...TOKEN_REPORT,
      ends: dateTime('When the token expires.'),
      password: boolean('True if the token has a password.'),
      held: component(
        'HeldResources',
        'The resources that a token holds.',
        object({ sessions: integer(), leases: integer(), idempotencyKeys: integer() }),
      ),
    },
  ),
);
const AUTH_STATUS = component(
  'AuthStatus',
  'Whether authentication is enabled, and either the token of the request or all tokens.',
  object({ enabled: boolean() }, { ...NAME, ...TOKEN_REPORT, tokens: arrayOf(TOKEN) }),
);

const TOKEN_SECRET = component(
  'TokenSecret',
  'A token, with the hash of its secret.',
  closedObject(NAME_AND_ID),
);
const AUTH_CHANGE = component(
  'AuthChange',
  'Has exactly one of these properties.',
  oneProperty({
    enable: { ...TOKEN_SECRET, description: 'Enable authentication, with this token as the first admin.' },
    disable: { ...boolean('Disable authentication.'), const: true },
    create: component('TokenCreate', 'Creates a token.', closedObject(NAME_AND_ID, TOKEN_SETTINGS)),
    update: component(
      'TokenUpdate',
      'Replaces the permissions of a token, unless only limits are given. Omitted limits and `ends` are kept.',
      closedObject(NAME, TOKEN_SETTINGS),
    ),
    rotate: { ...TOKEN_SECRET, description: 'Replace the secret of a token.' },
    revoke: string('Revoke the token with this name.'),
  }),
);

export const AUTH_ROUTES: Routes = {
  'GET /v1/auth': {
    operationId: 'getAuth',
    tag: 'auth',
    summary: 'Show the token of the request, or list all tokens',
    query: { tokens: boolean('List all tokens. Only admins may do so.'), ...CONSISTENCY },
    headers: TIMEOUT_HEADER,
    responses: { 200: json('The state of authentication.', AUTH_STATUS) },
    // Any client may ask whether authentication is enabled.
    requiredPermissions: NO_PERMISSIONS,
    isRateLimitedByReplica: true,
    handler: getAuth,
  },
  'POST /v1/auth': withBody({
    operationId: 'changeAuth',
    tag: 'auth',
    summary: 'Manage tokens, or enable or disable authentication',
    description: 'The client generates each secret, and sends only its hash. Requires an admin token.',
    headers: WRITE_HEADERS,
    body: jsonBody('The change.', AUTH_CHANGE),
    responses: OK,
    errors: { 404: 'The token does not exist.' },
    writePermissions: ADMIN,
    handler: (call, { replica }) => postAuth(call, replica.status()),
  }),
};
