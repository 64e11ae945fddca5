/** The sections of docs/reference/HTTP.md, from the declarations of the routes, which are also the OpenAPI document. */
import type { Success } from '../../../../packages/store/daemon/src/http/openapi/content.js';
import { accessNoteOf } from '../../../../packages/store/daemon/src/http/openapi/document.js';
import { componentSchemas } from '../../../../packages/store/daemon/src/http/openapi/json-schema.js';
import {
  CONSISTENCY,
  POINT_IN_TIME,
  TIMEOUT_HEADER,
} from '../../../../packages/store/daemon/src/http/openapi/parameters.js';
import { jobParameters } from '../../../../packages/store/daemon/src/http/openapi/schemas/job.js';
import { ROUTES } from '../../../../packages/store/daemon/src/http/route-table.js';
import type { TableRoute } from '../../../../packages/store/daemon/src/http/route.js';
import { SCHEDULE_PARAMETERS } from '../../../../packages/store/daemon/src/http/routes/queues/job-options.js';
import { codeList, type Reference } from './markdown.js';
import { fieldList, listItem, schemaItem, SHARED_TYPES, typeSection, withoutRepetitions } from './schemas.js';

/** Query parameters that many routes have. The page lists each group once, under this heading. */
const PARAMETER_GROUPS = {
  'Stale reads and bounded staleness': CONSISTENCY,
  'Reading past values': POINT_IN_TIME,
  'Job options': jobParameters(SCHEDULE_PARAMETERS),
};

/** The entries are the routes as `TAG:OPERATION`, the shared types as `type:NAME`, the parameter groups and `headers`. */
export function httpReference(): Reference {
  const headers = Object.fromEntries(ROUTES.flatMap((route) => Object.entries(route.headers ?? {})));
  const entries = new Map([['headers', fieldList({ properties: headers }).join('\n')]]);
  for (const [heading, properties] of Object.entries(PARAMETER_GROUPS))
    entries.set(`parameters:${heading.replaceAll(' ', '-')}`, fieldList({ properties }).join('\n'));
  for (const [name, schema] of Object.entries(componentSchemas()))
    if (SHARED_TYPES.includes(name)) entries.set(`type:${name}`, typeSection(name, schema));
  for (const route of ROUTES.filter(({ listFormat }) => listFormat === 'lines'))
    entries.set(
      `${route.tag}:${route.operationId}`,
      route.tag === 'debugging' ? summaryOf(route) : sectionOf(route),
    );
  return { entries, join: (sections) => sections.join('\n\n') };
}

function summaryOf(route: TableRoute): string {
  return listItem([`${requestOf(route)}: ${route.summary}.`, jsonListNoteOf(route)]);
}

function sectionOf(route: TableRoute): string {
  const query = { properties: route.querySchemas, required: Object.keys(route.requiredQuery ?? {}) };
  const parameters = fieldList(query, 'request', PARAMETER_GROUPS);
  const headers = Object.keys(route.headers ?? {}).filter((name) => !(name in TIMEOUT_HEADER));
  const items = [
    parameters.length === 1 && parameters.join('').replace('- ', '- **Query:** '),
    parameters.length > 1 && listItem(['**Query:**'], parameters),
    headers.length > 0 && listItem(['**Headers:**', codeList(headers)]),
    route.body && contentItem('Body', route.body.openApi, 'request'),
    ...Object.entries(route.responses).map(([status, response]) => contentItem(status, response, 'response')),
    ...Object.entries(route.errors ?? {}).map(([status, meaning]) => listItem([`**${status}:**`, meaning])),
  ];
  return [
    `### ${route.summary}`,
    requestOf(route),
    [route.description, accessNoteOf(route)].filter(Boolean).join(' '),
    withoutRepetitions(items.filter(Boolean).join('\n')),
    jsonListNoteOf(route),
  ]
    .filter(Boolean)
    .join('\n\n');
}

function requestOf({ method, path }: TableRoute): string {
  return `\`${method} ${path.replace(/\{(\w+)\}/g, (_, name: string) => name.toUpperCase())}\``;
}

function contentItem(
  label: string,
  { description, content = {}, headers = {} }: Success,
  use: 'request' | 'response',
): string {
  const schemas = Object.values(content).map((each) => each['x-itemSchema'] ?? each.schema);
  const headerItems = Object.entries(headers).map(([name, { schema }]) =>
    listItem([`Header \`${name}\`:`, schema.description as string]),
  );
  return schemaItem(`**${label}:** ${description}`, { anyOf: schemas }, use, headerItems);
}

/** Names the counterpart of a list below /v1/json, and says how it differs. */
function jsonListNoteOf({ operationId, jsonList, querySchemas }: TableRoute): string {
  const counterpart = ROUTES.find((route) => route.operationId === `${operationId}Json`);
  if (jsonList === undefined || counterpart === undefined) return '';
  const fields = Object.keys({ ...jsonList.fields, ...jsonList.optionalFields }).filter(
    (name) => !name.endsWith('Base64'),
  );
  const refused = Object.keys(querySchemas).filter((name) => !(name in counterpart.querySchemas));
  return [
    `As one object: ${requestOf(counterpart)}.`,
    fields.length > 0 && `Beside \`items\`, it can have ${codeList(fields)}.`,
    refused.length > 0 && `It does not accept ${codeList(refused)}.`,
    jsonList.overrides?.description,
  ]
    .filter(Boolean)
    .join(' ');
}
