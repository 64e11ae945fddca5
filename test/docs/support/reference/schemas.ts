/** Describes the JSON Schemas of the HTTP API as nested Markdown lists. */
import { isDeepStrictEqual } from 'node:util';
import {
  componentSchemas,
  type Properties,
  resolve,
  type Schema,
} from '../../../../packages/store/daemon/src/http/openapi/json-schema.js';
import { anchorOf, codeList } from './markdown.js';

/** Only the fields of a request are marked as required. */
type Use = 'request' | 'response';
/** Sets of fields that are described elsewhere on the page, by heading. */
type Groups = Readonly<Record<string, Properties>>;

/** The keywords that the page shows. */
interface Keywords {
  readonly $ref?: string;
  readonly type?: string;
  readonly format?: string;
  readonly description?: string;
  readonly enum?: readonly string[];
  readonly anyOf?: readonly Schema[];
  readonly items?: Schema;
  readonly properties?: Properties;
  readonly required?: readonly string[];
  readonly additionalProperties?: Schema | boolean;
}

/** These have a section of their own. Other types are described where they are used. */
export const SHARED_TYPES = [
  'Error',
  'Entry',
  'Event',
  'Condition',
  'TxnOperation',
  'TxnEnqueue',
  'TxnOperationResult',
  'Job',
  'JobWait',
  'JobEvent',
  'EndedAttempt',
  'MembersReport',
  'Tolerance',
  'TokenUpdate',
  'RangePermission',
];
/** Shared types whose fields are also part of other types. */
const EXTENDED_TYPES = ['Event', 'Job', 'TokenUpdate'];
/** Long reports for tools, whose fields are left to the OpenAPI document. */
const UNLISTED_TYPES = ['ReplicaStatus', 'SiteLayout'];

export function listItem(words: readonly (string | undefined)[], children: readonly string[] = []): string {
  return [
    `- ${words.filter(Boolean).join(' ')}`,
    ...children.map((child) => child.replace(/^/gm, '  ')),
  ].join('\n');
}

/** Shortens a list: fields that it has already described are only named, and neighbors among them share a line. */
export function withoutRepetitions(list: string): string {
  const descriptions = new Map<string, string>();
  const lines = list.split('\n');
  const shortened: string[] = [];
  for (const [index, line] of lines.entries()) {
    const [, indent = '', name = '', description = ''] = /^( *)- (`\w+`) (.*)$/.exec(line) ?? [];
    const hasChildren = lines[index + 1]?.startsWith(`${indent} `) === true;
    const isRepeated = name !== '' && !hasChildren && descriptions.get(name) === description;
    descriptions.set(name, description);
    const start = `${indent}- As above: `;
    if (!isRepeated) shortened.push(line);
    else if (shortened.at(-1)?.startsWith(start)) shortened.push(`${shortened.pop()}, ${name}`);
    else shortened.push(start + name);
  }
  return shortened.join('\n');
}

export function typeSection(name: string, schema: Schema): string {
  const { description, additionalProperties } = keywordsOf(schema);
  const fields = fieldList(schema, additionalProperties === false ? 'request' : 'response');
  return [`### ${name}`, description, withoutRepetitions(fields.join('\n'))].join('\n\n');
}

/** Describes a body. If it has several forms, each gets an item of its own. */
export function schemaItem(
  text: string,
  schema: Schema,
  use: Use,
  moreItems: readonly string[] = [],
): string {
  const [only = schema, ...others] = alternativesOf(schema);
  if (others.length > 0) {
    const forms = [only, ...others].map((form) =>
      linkOf(form) === undefined
        ? listItem([keywordsOf(form).description], childrenOf(form, use))
        : listItem([linkOf(form)]),
    );
    return listItem([text], [...forms, ...moreItems]);
  }
  const { type, description } = keywordsOf(only);
  const typeNote = linkOf(only) !== undefined || type === 'array' ? `Type: ${typeOf(only)}.` : '';
  // The description of a request's type has the rules for combining its fields.
  const rules = use === 'request' && type === 'object' ? description : '';
  return listItem([text, rules, typeNote], [...childrenOf(only, use), ...moreItems]);
}

/** One item for each field of an object, or a link for all fields of a group. */
export function fieldList(schema: Schema, use: Use = 'request', groups: Groups = {}): string[] {
  const { properties = {}, required = [] } = keywordsOf(schema);
  const included = Object.entries(groups).filter(([, group]) =>
    Object.keys(group).every((name) => isDeepStrictEqual(group[name], properties[name])),
  );
  const items = Object.entries(properties)
    .filter(([name]) => !name.endsWith('Base64') && !included.some(([, group]) => name in group))
    .map(([name, field]) => {
      const type = `${name}Base64` in properties ? 'bytes' : typeOf(field);
      const label = `\`${name}\` (${type}${use === 'request' && required.includes(name) ? ', required' : ''})`;
      const { description } = linkOf(field) === undefined ? keywordsOf(field) : (field as Keywords);
      return listItem(
        [description === undefined ? label : `${label}: ${description}`],
        childrenOf(field, use),
      );
    });
  const links = included.map(([heading]) => `[${heading}](#${anchorOf(heading)})`);
  return links.length === 0 ? items : [...items, listItem([`Everything under ${links.join(' and ')}.`])];
}

/** The fields of an object, or of the objects in an array or a map, unless a link leads to them. */
function childrenOf(schema: Schema, use: Use): string[] {
  if (linkOf(schema) !== undefined) return [];
  const { anyOf, items, additionalProperties } = keywordsOf(schema);
  if (anyOf !== undefined) return anyOf.flatMap((each) => childrenOf(each, use));
  if (items !== undefined) return childrenOf(items, use);
  if (typeof additionalProperties === 'object') return childrenOf(additionalProperties, use);
  return schema.$ref === undefined ? fieldList(schema, use) : fieldList(schema, use, extendedTypes());
}

function extendedTypes(): Groups {
  const types = Object.entries(componentSchemas()).filter(([name]) => EXTENDED_TYPES.includes(name));
  return Object.fromEntries(types.map(([name, schema]) => [name, schema.properties as Properties]));
}

function typeOf(schema: Schema): string {
  const link = linkOf(schema);
  if (link !== undefined) return link;
  const { type = 'any JSON', format, enum: values, anyOf, items, additionalProperties } = keywordsOf(schema);
  if (values !== undefined) return codeList(values).replaceAll(', ', ' / ');
  if (anyOf !== undefined) return anyOf.map(typeOf).join(' or ');
  if (items !== undefined) return `array of ${typeOf(items)}`;
  if (typeof additionalProperties === 'object') return `map of ${typeOf(additionalProperties)}`;
  return format === 'date-time' ? 'time' : type;
}

function linkOf(schema: Schema): string | undefined {
  const name = keywordsOf(schema).$ref?.split('/').at(-1) ?? '';
  if (UNLISTED_TYPES.includes(name)) return `\`${name}\` in the [OpenAPI document](#openapi-document)`;
  return SHARED_TYPES.includes(name) ? `[${name}](#${anchorOf(name)})` : undefined;
}

function alternativesOf(schema: Schema): Schema[] {
  return keywordsOf(schema).anyOf?.flatMap(alternativesOf) ?? [schema];
}

/** Follows a reference. Keywords beside the reference take precedence. */
function keywordsOf(schema: Schema): Keywords {
  return { ...resolve(schema), ...schema } as Keywords;
}
