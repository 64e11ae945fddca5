/** Validates each option against its entry in a table, and applies the fixed defaults. */
import { badUsage } from '../start-error.js';
import { isPemText } from '../tls/pem-files.js';
import { withFreePort } from './free-port.js';
import type { OptionSpec } from './option-spec.js';
import * as v from 'valibot';
import { asFlag, type OptionNamer } from '../option-names.js';

/** A raw option value, and where it came from, for error messages. */
export interface OptionSource {
  readonly value: unknown;
  readonly origin: string;
}

/** Looks an option up by the name of its flag. */
export type OptionSources = (name: string) => OptionSource | undefined;
export type OptionTable = Readonly<Record<string, OptionSpec>>;
export type ValuesOf<Table extends OptionTable> = {
  [Name in keyof Table]?: v.InferOutput<Table[Name]['schema']>;
};

/** @throws StartError */
export async function readValues<Table extends OptionTable>(
  table: Table,
  sourceOf: OptionSources,
  nameOf = asFlag,
): Promise<ValuesOf<Table>> {
  // New values for the address options in which port 0 was replaced by a free port.
  const valuesWithFreePort = await withFreePort(sourceOf);
  const entries = Object.entries(table).map(([name, spec]) => {
    const value = valuesWithFreePort.get(name);
    const source = value === undefined ? sourceOf(name) : { value, origin: 'with a free port' };
    return [name, source === undefined ? spec.defaultValue : parseValue(name, spec, source, nameOf)];
  });
  return Object.fromEntries(entries) as ValuesOf<Table>;
}

/** @throws StartError */
export function parseValue(
  name: string,
  spec: OptionSpec,
  source: OptionSource,
  nameOf: OptionNamer,
): unknown {
  const { value, origin } = source;
  const invalid = (reason: string): Error =>
    badUsage(`${nameOf(name)} must be ${spec.allowed}: ${reason} (${origin})`);
  // The parsers quote their input, which must not be a private key.
  const hasPem = [value].flat().some((item) => typeof item === 'string' && isPemText(item));
  if (hasPem && spec.takesPem !== true) throw invalid('not PEM text');
  const result = v.safeParse(spec.schema, value);
  if (result.success) return result.output;
  const issue = result.issues[0];
  // A `raw_transform` issue comes from one of kvd's own parsers, whose message is meant for the user.
  throw invalid(issue.type === 'raw_transform' ? `${issue.message}` : `not ${describeValue(value)}`);
}

/** The contents of an object may be secret, as in `tls: { key }`. */
function describeValue(value: unknown): string {
  if (typeof value === 'string') return JSON.stringify(value);
  if (typeof value === 'function') return 'a function';
  if (typeof value === 'bigint') return `${value}n`;
  if (typeof value !== 'object' || value === null) return String(value);
  return Array.isArray(value) ? 'an array' : 'an object';
}

/** @throws StartError if the option was not given, and has no default */
export function required<Values, Name extends keyof Values & string>(
  values: Values,
  name: Name,
): NonNullable<Values[Name]> {
  const value = values[name];
  if (value === undefined || value === null) throw badUsage(`${name} is missing`);
  return value;
}
