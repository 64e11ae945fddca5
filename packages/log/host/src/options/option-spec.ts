/** The kinds of entries in a table of options. */
import { messageOf } from '@kvd/protocol';
import { integerIn } from './integer-schema.js';
import * as v from 'valibot';

export interface OptionSpec<T = unknown> {
  /** The help text. It begins with a verb and names the unit. */
  readonly describe: string;
  /** The allowed values, as the end of the sentence "--x must be …". */
  readonly allowed: string;
  /** The type in a configuration file: a number, true or false, a string, or an array of strings. */
  readonly kind: 'number' | 'switch' | 'text' | 'list';
  readonly schema: v.GenericSchema<unknown, T>;
  /** True if the value may be PEM text. No other option takes any. */
  readonly takesPem?: true;
  readonly defaultValue?: T | undefined;
  /** Describes the default when it depends on other options. */
  readonly defaultDescription?: string | undefined;
}

/** An option has either a fixed default, or a description of its default for --help, or neither. */
type Default<T> = Pick<OptionSpec<T>, 'defaultValue' | 'defaultDescription'>;

/** An integer option from `min` to `max`. */
export function integerOption(
  describe: string,
  {
    min,
    max,
    defaultValue,
    defaultDescription,
  }: { readonly min: number; readonly max: number } & Default<number>,
): OptionSpec<number> {
  return {
    describe,
    allowed: `an integer from ${min} to ${max}`,
    kind: 'number',
    schema: integerIn(min, max),
    defaultValue,
    defaultDescription,
  };
}

/** A boolean option. The flag without a value means true. */
export function booleanOption(describe: string): OptionSpec<boolean> {
  return { describe, allowed: 'true or false', kind: 'switch', schema: v.boolean(), defaultValue: false };
}

/** A schema action that transforms the value with `parse`. An exception becomes the message of the validation issue. */
function parsedBy<I, T>(parse: (input: I) => T): v.RawTransformAction<I, T> {
  return v.rawTransform<I, T>(({ dataset, addIssue, NEVER }) => {
    try {
      return parse(dataset.value);
    } catch (error) {
      addIssue({ message: messageOf(error) });
      return NEVER;
    }
  });
}

/** An option whose text `parse` converts to T. If it throws, the message is shown to the user. */
export function parsedOption<T>(
  describe: string,
  allowed: string,
  parse: (text: string) => T,
  { defaultValue, defaultDescription }: Default<T> = {},
): OptionSpec<T> {
  return {
    describe,
    allowed,
    kind: 'text',
    schema: v.pipe(v.string(), parsedBy(parse)),
    defaultValue,
    defaultDescription,
  };
}

/** An option that may be given several times, or once with a list. */
export function listOption(
  describe: string,
  allowed: string,
  parse: (item: string) => string,
): OptionSpec<readonly string[]> {
  const parseAll = (input: string | string[]): readonly string[] => {
    const items = [input].flat().flatMap((text) => text.split(','));
    return [...new Set(items.map((item) => parse(item.trim())))];
  };
  const schema = v.pipe(v.union([v.string(), v.array(v.string())]), parsedBy(parseAll));
  return { describe, allowed, kind: 'list', schema, defaultValue: [] };
}

/** An option that is one of two words. */
export function choiceOption<const Word extends string>(
  describe: string,
  words: readonly [Word, Word],
  defaults: Default<NoInfer<Word>>,
): OptionSpec<Word> {
  const parse = (text: string): Word => {
    const word = words.find((known) => known === text);
    if (word === undefined) throw new Error(`"${text}" is not allowed`);
    return word;
  };
  return parsedOption(describe, words.join(' or '), parse, defaults);
}
