/** Builders for the JSON Schemas of the routes. They describe the API in the OpenAPI document, and check its requests. */

declare const TYPE: unique symbol;

/** `T` is the type of a valid value. It exists only for the compiler. */
export interface Schema<T = unknown> {
  readonly [keyword: string]: unknown;
  readonly [TYPE]?: { readonly value: T };
}
export type Properties = Readonly<Record<string, Schema>>;
type ValuesOf<P> = {
  readonly [Name in keyof P]: P[Name] extends { readonly [TYPE]?: { readonly value: infer T } } ? T : unknown;
};

const REFERENCE_PREFIX = '#/components/schemas/';
const components = new Map<string, Schema>();

/** Adds a schema to the document's components and returns a reference to it. Generated clients use the name as a type. */
export function component<T>(name: string, description: string, schema: Schema<T>): Schema<T> {
  if (components.has(name)) throw new Error(`two OpenAPI schemas are named ${name}`);
  components.set(name, { description, ...schema });
  return { $ref: REFERENCE_PREFIX + name };
}

/** Follows a reference to a component. */
export function resolve(schema: Schema): Schema {
  const { $ref } = schema;
  return typeof $ref === 'string' ? (components.get($ref.slice(REFERENCE_PREFIX.length)) as Schema) : schema;
}

export function componentSchemas(): Properties {
  return Object.fromEntries([...components].sort(([a], [b]) => (a < b ? -1 : 1)));
}

export function string(description?: string): Schema<string> {
  return { type: 'string', description };
}

export function boolean(description?: string): Schema<boolean> {
  return { type: 'boolean', description };
}

export function number(description?: string): Schema<number> {
  return { type: 'number', description };
}

/** The format keeps generated clients from using 32 bits, which revisions and times exceed. */
export function integer(description?: string, minimum = 0, maximum?: number): Schema<number> {
  return { type: 'integer', format: 'int64', minimum, maximum, description };
}

export function dateTime(description: string): Schema<string> {
  return { type: 'string', format: 'date-time', description };
}

export function enumOf<const T extends string>(values: readonly T[], description?: string): Schema<T> {
  return { type: 'string', enum: values, description };
}

export function arrayOf<T>(items: Schema<T>, description?: string): Schema<readonly T[]> {
  return { type: 'array', items, description };
}

/** An object whose property names are data, such as the names of sites. */
export function mapOf(values: Schema, description: string): Schema {
  return { type: 'object', additionalProperties: values, description };
}

export function anyJson(description: string): Schema {
  return { description };
}

export function nullable({ description, ...schema }: Schema): Schema {
  return { anyOf: [schema, { type: 'null' }], description };
}

/** An object in a response. Other properties are not ruled out, because a later release may add some. */
export function object(required: Properties, optional: Properties = {}): Schema {
  const names = Object.keys(required);
  return {
    type: 'object',
    properties: { ...required, ...optional },
    ...(names.length > 0 && { required: names }),
  };
}

/** An object in a request. The replica rejects unknown properties. */
export function closedObject<R extends Properties, O extends Properties = Record<never, never>>(
  required: R,
  optional?: O,
): Schema<NoInfer<ValuesOf<R> & Partial<ValuesOf<O>>>> {
  const keywords: Readonly<Record<string, unknown>> = object(required, optional);
  return { ...keywords, additionalProperties: false };
}

/** An object with exactly one of these properties. Generators handle this form better than `oneOf`. */
export function oneProperty<P extends Properties>(alternatives: P): Schema<NoInfer<Partial<ValuesOf<P>>>> {
  return { ...closedObject({}, alternatives), minProperties: 1, maxProperties: 1 };
}

/** The two alternative properties for a byte string: `NAME` for UTF-8 text, and `NAMEBase64` for any other bytes. */
export function bytes<Name extends string>(
  name: Name,
  description: string,
): Record<Name | `${Name}Base64`, Schema<string>> {
  return {
    [name]: string(description),
    [`${name}Base64`]: {
      ...string(`Replaces \`${name}\` for bytes that are not UTF-8.`),
      contentEncoding: 'base64',
    },
  } as Record<Name | `${Name}Base64`, Schema<string>>;
}
