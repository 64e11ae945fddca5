/** Builders for the JSON Schemas of the OpenAPI document. */

export type Schema = Readonly<Record<string, unknown>>;
export type Properties = Readonly<Record<string, Schema>>;

const components = new Map<string, Schema>();

/** Adds a schema to the document's components and returns a reference to it. Generated clients use the name as a type. */
export function component(name: string, description: string, schema: Schema): Schema {
  if (components.has(name)) throw new Error(`two OpenAPI schemas are named ${name}`);
  components.set(name, { description, ...schema });
  return { $ref: `#/components/schemas/${name}` };
}

export function componentSchemas(): Properties {
  return Object.fromEntries([...components].sort(([a], [b]) => (a < b ? -1 : 1)));
}

export function string(description?: string): Schema {
  return { type: 'string', description };
}

export function boolean(description?: string): Schema {
  return { type: 'boolean', description };
}

export function number(description?: string): Schema {
  return { type: 'number', description };
}

/** The format keeps generated clients from using 32 bits, which revisions and times exceed. */
export function integer(description?: string, minimum = 0, maximum?: number): Schema {
  return { type: 'integer', format: 'int64', minimum, maximum, description };
}

export function dateTime(description: string): Schema {
  return { type: 'string', format: 'date-time', description };
}

export function enumOf(values: readonly string[], description?: string): Schema {
  return { type: 'string', enum: values, description };
}

export function arrayOf(items: Schema, description?: string): Schema {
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
export function closedObject(required: Properties, optional: Properties = {}): Schema {
  return { ...object(required, optional), additionalProperties: false };
}

/** An object with exactly one of these properties. Generators handle this form better than `oneOf`. */
export function oneProperty(alternatives: Properties): Schema {
  return { ...closedObject({}, alternatives), minProperties: 1, maxProperties: 1 };
}

/** The two alternative properties for a byte string: `NAME` for UTF-8 text, and `NAMEBase64` for any other bytes. */
export function bytes(name: string, description: string): Properties {
  return {
    [name]: string(description),
    [`${name}Base64`]: {
      ...string(`Replaces \`${name}\` for bytes that are not UTF-8.`),
      contentEncoding: 'base64',
    },
  };
}
