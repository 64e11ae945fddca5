/** Declares the routes that list and search keys. */
import { either, json, jsonLines } from '../openapi/content.js';
import { COMPACTED } from '../openapi/errors.js';
import { boolean, bytes, component, enumOf, integer, object, string } from '../openapi/json-schema.js';
import {
  CONSISTENCY,
  KEY_RANGE,
  limit,
  POINT_IN_TIME,
  REVISION_HEADER,
  TIME_HEADER,
  TIMEOUT_HEADER,
} from '../openapi/parameters.js';
import { ENTRY, KEY, KEY_METADATA, LEASE } from '../openapi/schemas/common.js';
import type { Routes } from '../route.js';
import { listFolder } from '../routes/kv/folder-routes.js';
import { scan } from '../routes/kv/scan-routes.js';
import { search } from '../routes/kv/search-routes.js';

const HEADERS = { ...REVISION_HEADER, ...TIME_HEADER };

const KEY_COUNT = component('KeyCount', 'The number of keys in a range.', object({ count: integer() }));
const FOLDER_KEY = component(
  'FolderKey',
  'A key directly in a folder, without its value.',
  object(KEY_METADATA, {
    ...KEY,
    ...LEASE,
    valueBytes: integer('With `details`: the size of the value.'),
    kind: enumOf(['text', 'json', 'bytes'], 'With `details`: a guess at the format of the value.'),
  }),
);
const SUBFOLDER = component(
  'Subfolder',
  'A folder within the listed folder.',
  object({}, bytes('folder', 'The common prefix of its keys, including the delimiter.')),
);
const SEARCH_HIT = component(
  'SearchHit',
  'A key that matches a search, without its value.',
  object(KEY_METADATA, { ...KEY, ...LEASE, ...bytes('excerpt', 'The part of the value around the match.') }),
);
const MORE = { more: boolean('True if the listing is incomplete.') };
const NEXT = bytes('next', 'Pass this as `from` to continue.');
const KEYS_EXAMINED = { keys: integer('Only for a search of keys: the number of keys examined.') };
const CONTINUATION = component(
  'Continuation',
  'The last line of an incomplete listing.',
  object(MORE, { ...NEXT, ...KEYS_EXAMINED }),
);

export const LISTING_ROUTES: Routes = {
  'GET /v1/kv': {
    operationId: 'listKeys',
    tag: 'keys',
    summary: 'List or count the keys of a range',
    description: 'All entries are read at one revision, and are sorted by key.',
    query: {
      ...KEY_RANGE,
      limit: limit('The maximum number of entries. Default: no limit.'),
      reverse: boolean('List in descending order.'),
      keys_only: boolean('Omit the values.'),
      count_only: boolean('Return only the number of keys, as one JSON object.'),
      ...CONSISTENCY,
      ...POINT_IN_TIME,
    },
    headers: TIMEOUT_HEADER,
    responses: {
      200: {
        ...either(jsonLines('One line per entry.', ENTRY), json('With `count_only`, the count.', KEY_COUNT)),
        headers: HEADERS,
      },
    },
    errors: COMPACTED,
    isListing: true,
    hint: 'PUT /v1/kv/KEY stores a value',
    jsonList: {
      name: 'EntryList',
      optionalFields: { count: integer('With `count_only`: the number of keys. `items` is then empty.') },
    },
    handler: scan,
  },
  'GET /v1/folders': {
    operationId: 'listFolder',
    tag: 'keys',
    summary: 'List keys like a directory',
    description: 'Treats keys as paths, and lists the keys and subfolders directly below `prefix`.',
    query: {
      ...KEY_RANGE,
      delimiter: { ...string('Separates the parts of a key. Default: `/`.'), minLength: 1 },
      details: boolean('Add the size and the format of each value.'),
      limit: limit('The maximum number of keys and subfolders. Default: no limit.'),
      ...CONSISTENCY,
      ...POINT_IN_TIME,
    },
    headers: TIMEOUT_HEADER,
    responses: {
      200: {
        ...jsonLines('One line per key or subfolder.', { anyOf: [FOLDER_KEY, SUBFOLDER, CONTINUATION] }),
        headers: HEADERS,
      },
    },
    errors: COMPACTED,
    isListing: true,
    jsonList: {
      name: 'FolderListing',
      item: { anyOf: [FOLDER_KEY, SUBFOLDER] },
      optionalFields: { ...MORE, ...NEXT },
    },
    handler: listFolder,
  },
  'GET /v1/search': {
    operationId: 'searchKeys',
    tag: 'keys',
    summary: 'Search keys and values for a text',
    description:
      'One request examines a bounded amount of data. If more remains, the response says where to continue.',
    requiredQuery: { text: { ...string('The bytes to find.'), minLength: 1 } },
    query: {
      words: boolean('Split `text` at spaces, and find entries that contain all words, in any order.'),
      in: enumOf(['keys', 'values', 'both'], 'Where to search. Default: `both`.'),
      ignore_case: boolean('Ignore the case of letters.'),
      prefix: string('Only keys with this prefix.'),
      from: string('Only keys from this one on.'),
      limit: limit('The maximum number of hits. Default: 100.'),
      ...CONSISTENCY,
      ...POINT_IN_TIME,
    },
    headers: TIMEOUT_HEADER,
    responses: {
      200: { ...jsonLines('One line per hit.', { anyOf: [SEARCH_HIT, CONTINUATION] }), headers: HEADERS },
    },
    errors: COMPACTED,
    isListing: true,
    jsonList: {
      name: 'SearchHitList',
      item: SEARCH_HIT,
      optionalFields: { ...MORE, ...NEXT, ...KEYS_EXAMINED },
    },
    handler: search,
  },
};
