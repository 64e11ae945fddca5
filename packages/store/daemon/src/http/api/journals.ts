/** Declares the routes for journals. */
import { VALUE_BYTES_MAX, journalPermission } from '@kvd/store-protocol';
import { json, jsonLines } from '../openapi/content.js';
import { boolean, component, dateTime, integer, object, string } from '../openapi/json-schema.js';
import { CONSISTENCY, limit, REVISION_HEADER, TIMEOUT_HEADER, WRITE_HEADERS } from '../openapi/parameters.js';
import { VALUE } from '../openapi/schemas/common.js';
import { percentDecode } from '../query.js';
import { binaryBody } from '../request-body.js';
import { type Routes, withBody } from '../route.js';
import { appendEntry, listJournals, readEntries } from '../routes/journal-routes.js';

const NAME = { journal: string('The name of the journal.') };
const INDEX = { index: integer('The position of the entry in its journal.', 1) };

const JOURNAL = component(
  'Journal',
  'A journal with its retention. An entry is retained if `keepEntries` or `keepMs` covers it; 0 disables a bound.',
  object({
    name: string(),
    last: integer('The index of the latest entry.'),
    keepEntries: integer('How many of the latest entries are retained. 0 disables this bound.'),
    keepMs: integer('How long entries are retained, in ms. 0 disables this bound.'),
  }),
);
const JOURNAL_ENTRY = component(
  'JournalEntry',
  'An entry of a journal.',
  object(INDEX, {
    ...VALUE,
    time: dateTime('With `details`: when the entry was appended.'),
    principal: string('With `details`: who appended the entry.'),
  }),
);
const APPEND_RESULT = component('AppendResult', 'The result of an append.', object(INDEX));

const READ_QUERY = {
  from: integer('The first index. Default: the oldest retained entry.', 1),
  limit: limit('The maximum number of entries. Default: no limit.'),
  follow: boolean('Keep the response open, and send new entries as they are appended.'),
  details: boolean('Add the time and the author of each entry.'),
  ...CONSISTENCY,
};
/** An endless response cannot be one JSON object. */
const { follow: _, ...FINITE_READ_QUERY } = READ_QUERY;

export const JOURNAL_ROUTES: Routes = {
  'GET /v1/journals': {
    operationId: 'listJournals',
    tag: 'journals',
    summary: 'List the journals',
    query: CONSISTENCY,
    headers: TIMEOUT_HEADER,
    responses: { 200: { ...jsonLines('One line per journal.', JOURNAL), headers: REVISION_HEADER } },
    hint: 'POST /v1/journals/NAME adds an entry',
    jsonList: { name: 'JournalList' },
    handler: listJournals,
  },
  'POST /v1/journals/{journal}': withBody({
    operationId: 'appendToJournal',
    tag: 'journals',
    summary: 'Append an entry to a journal',
    pathParameters: NAME,
    headers: WRITE_HEADERS,
    body: binaryBody('The entry', VALUE_BYTES_MAX),
    responses: { 200: json('The entry is appended.', APPEND_RESULT) },
    writePermissions: (name) => [journalPermission('write', percentDecode(name).toString())],
    handler: appendEntry,
  }),
  'GET /v1/journals/{journal}': {
    operationId: 'readJournal',
    tag: 'journals',
    summary: 'Read the entries of a journal',
    pathParameters: NAME,
    query: READ_QUERY,
    headers: TIMEOUT_HEADER,
    responses: { 200: { ...jsonLines('One line per entry.', JOURNAL_ENTRY), headers: REVISION_HEADER } },
    errors: { 410: 'The entry at `from` is no longer retained.' },
    // With `follow`, the response is endless, and counts as a watch.
    isListing: (rawQuery) => !/(^|&)follow\b(?!=false)/.test(rawQuery),
    jsonList: { name: 'JournalEntryList', overrides: { query: FINITE_READ_QUERY } },
    handler: (call, { watches }) => readEntries(call, watches),
  },
};
