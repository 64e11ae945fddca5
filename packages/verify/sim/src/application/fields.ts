/** Captures the visible state of a machine as a flat list of values, so that a difference has a name. */
import { EventEmitter } from 'node:events';
import { inspect, types } from 'node:util';
import { crc32 } from 'node:zlib';

/** Primitive values by their paths, such as `balances.get('a').cents`. The order of keys in a Map, Set or object is lost. */
export type Fields = ReadonlyMap<string, unknown>;

/** Limits the work for objects that refer to each other. */
const DEPTH_MAX = 10;
const SHOWN_LENGTH_MAX = 400;

export function show(value: unknown): string {
  const text = textOf(value);
  return text.length > SHOWN_LENGTH_MAX ? `${text.slice(0, SHOWN_LENGTH_MAX)}…` : text;
}

function textOf(value: unknown): string {
  if (typeof value === 'string') return `'${value}'`;
  return inspect(value, {
    depth: DEPTH_MAX,
    breakLength: Number.POSITIVE_INFINITY,
    compact: true,
    sorted: true,
  });
}

/** The enumerable properties of an object, and the values of the getters of its class. */
export function publicFieldsOf(object: object): Record<string, unknown> {
  const names = Object.keys(object);
  for (
    let owner = Reflect.getPrototypeOf(object);
    owner !== null && Reflect.getPrototypeOf(owner) !== null;
    owner = Reflect.getPrototypeOf(owner)
  )
    for (const name of Object.getOwnPropertyNames(owner))
      if (Object.getOwnPropertyDescriptor(owner, name)?.get !== undefined) names.push(name);
  return Object.fromEntries(names.map((name) => [name, propertyOf(object, name)]));
}

/** A getter may throw in some states, such as the empty one. */
function propertyOf(object: object, name: string): unknown {
  try {
    return Reflect.get(object, name);
  } catch {
    return undefined;
  }
}

export function flatten(rootPath: string, root: unknown): Fields {
  const fields = new Map<string, unknown>();
  const ancestors: object[] = [];
  const visit = (path: string, value: unknown): void => {
    // Streams, sockets and connections are emitters, and are no data.
    if (value === undefined || typeof value === 'function' || value instanceof EventEmitter) return;
    if (typeof value === 'symbol') fields.set(path, value.toString());
    else if (typeof value !== 'object' || value === null) fields.set(path, value === 0 ? 0 : value);
    else if (ancestors.length < DEPTH_MAX && !ancestors.includes(value)) {
      ancestors.push(value);
      visitParts(path, value, visit);
      ancestors.pop();
    }
  };
  visit(rootPath, root);
  return fields;
}

function visitParts(path: string, value: object, visit: (path: string, value: unknown) => void): void {
  if (Array.isArray(value)) {
    visit(`${path}.length`, value.length);
    for (const [i, item] of value.entries()) visit(`${path}[${i}]`, item ?? null);
  } else if (types.isMap(value)) {
    for (const [key, item] of value) visit(`${path}.get(${textOf(key)})`, item);
    visit(`${path}.size`, value.size);
  } else if (types.isSet(value)) {
    for (const item of value) visit(`${path}.has(${textOf(item)})`, true);
    visit(`${path}.size`, value.size);
  } else if (types.isDate(value)) visit(`${path}.getTime()`, value.getTime());
  else if (types.isTypedArray(value))
    visit(path, `${value.byteLength} bytes with the checksum ${crc32(value)}`);
  else for (const name of Object.keys(value)) visit(`${path}.${name}`, propertyOf(value, name));
}

export function differingPaths(a: Fields, b: Fields): string[] {
  const paths: string[] = [];
  for (const [path, value] of a) if (!Object.is(value, b.get(path))) paths.push(path);
  for (const path of b.keys()) if (!a.has(path)) paths.push(path);
  return paths;
}
