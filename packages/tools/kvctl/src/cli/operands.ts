/**
 * Separates options from operands (positional arguments: keys, values, files) before yargs parses a command line. yargs
 * treats every word that begins with a dash as an option, so an operand such as -5 is escaped with a leading NUL
 * character before parsing, and restored afterward. No I/O.
 *
 * Some commands run a child program, as in `kvctl lock NAME -- make -j4`. All words after the -- are packed into one
 * escaped word, which yargs sees as the single operand `[program]`.
 *
 * commandNamed() returns a command's entry in the command table: a pair of its usage string and its definition.
 */
import type { Arguments } from 'yargs';
import { usage } from '../errors.js';
import { commandNamed } from './commands.js';
import { VALUE_OPTIONS } from './define/globals.js';
import { commandLength, unknownOption } from './usage-errors.js';

/** The prefix of escaped words. No process argument can contain this character. */
const ESCAPE = '\0';
/** The program to run is packed into one word with this prefix. Its arguments are joined by `ESCAPE`. */
const PROGRAM_PREFIX = ESCAPE + ESCAPE;
/** Options common to all commands that take the next word as their value. */
const GLOBAL_OPTIONS_WITH_VALUE = [
  '-e',
  '-o',
  '--output',
  '--dir',
  '--token-file',
  ...VALUE_OPTIONS.map((name) => `--${name}`),
];

/** The operands to which yargs may have assigned the packed program. */
const POSITIONALS = ['key', 'name', 'value', 'program'];

/** How many operands a command takes before the program that it runs; undefined when it runs none. */
function operandsBeforeProgram(command: string): number | undefined {
  const [usageString = ''] = commandNamed(command) ?? [];
  if (!usageString.endsWith(' [program]')) return undefined;
  // In a usage string, such as `lock <name> [program]`, each operand begins with < or [.
  const operandCountWithProgram = usageString.match(/[<[]/g)?.length ?? 0;
  return operandCountWithProgram - 1;
}

/** Matches an option of one letter with its value attached, as in -ojson. */
const OPTION_WITH_ATTACHED_VALUE = /^(-[eo])([^=\s]\S*)$/;
/** Matches a word that may be an option. PEM text, '- item' and -1.5 do not match. */
const OPTION = /^--?[a-z][\w-]*(=|$)/i;
/** Matches several letters after one dash. yargs would read -hello as five options, beginning with -h. */
const SEVERAL_LETTERS = /^-[^-=][^=]/;

/** True for a command that changes nothing, even when it fails. */
export function isReadOnlyCommand(argv: readonly string[]): boolean {
  const [, definition] = commandNamed(commandOf(argv).words.join(' ')) ?? [];
  const globalOptions = definition?.globalOptions ?? [];
  // Commands that read accept --consistency. Commands that write accept --principal, the author of the change.
  return globalOptions.includes('consistency') && !globalOptions.includes('principal');
}

/**
 * Splits `kvctl cluster up … -- FLAGS` into kvctl's own words and the flags for the kvd server. `flags` is undefined
 * for other commands, or if there is no --.
 */
export function splitFlags(
  argv: readonly string[],
): [own: readonly string[], flags: readonly string[] | undefined] {
  const separatorAt = argv.indexOf('--');
  const isUp = separatorAt >= 0 && commandOf(argv.slice(0, separatorAt)).words.join(' ') === 'cluster up';
  return isUp ? [argv.slice(0, separatorAt), argv.slice(separatorAt + 1)] : [argv, undefined];
}

/**
 * Escapes every word that cannot be an option, and all words after '--'. unescapeOperands() restores them for the
 * command. A program to run is packed into one word.
 *
 * @throws CliError usage for a single-dash word that is not an option
 */
export function escapeOperands(argv: readonly string[]): string[] {
  const separatorAt = argv.indexOf('--');
  const beforeSeparator = separatorAt < 0 ? argv : argv.slice(0, separatorAt);
  const afterSeparator = separatorAt < 0 ? [] : argv.slice(separatorAt + 1);
  const command = commandOf(beforeSeparator);
  const operandCount = operandsBeforeProgram(command.words.join(' '));
  const runsProgram = operandCount !== undefined;
  if (runsProgram && separatorAt < 0) rejectMissingSeparator(beforeSeparator, command, operandCount);
  const escapedBefore = beforeSeparator.flatMap((word, index) => escapeUnlessOption(word, index, command));
  if (runsProgram && afterSeparator.length > 0)
    return [...escapedBefore, PROGRAM_PREFIX + afterSeparator.join(ESCAPE)];
  return [...escapedBefore, ...afterSeparator.map((word) => ESCAPE + word)];
}

/** Prepares the word at `index`, which comes before any --, for yargs. Also splits -ojson into -o and json. */
function escapeUnlessOption(word: string, index: number, command: CommandWords): string | string[] {
  // yargs would treat a trailing 'help' as a command. Here it is a value.
  if (word === 'help' && index >= command.end) return ESCAPE + word;
  if (!word.startsWith('-')) return word;
  const [, name, value] = OPTION_WITH_ATTACHED_VALUE.exec(word) ?? [];
  if (name !== undefined && value !== undefined) return [name, value];
  if (!OPTION.test(word)) return ESCAPE + word;
  if (SEVERAL_LETTERS.test(word)) throw usage(unknownOption(word, command.words.join(' ')));
  return word;
}

/**
 * Throws if the command has more than `operandCount` operands, as in `kvctl lock NAME make -j4`. The error says that --
 * is missing before `make`. Otherwise yargs would complain about -j4.
 * @throws CliError usage
 */
function rejectMissingSeparator(
  words: readonly string[],
  { words: commandWords, end }: CommandWords,
  operandCount: number,
): void {
  const optionsWithValue = optionsWithValueOf(commandWords.join(' '));
  const operandIndexes = words.flatMap((word, index) => {
    const isOptionValue = optionsWithValue.includes(words[index - 1] ?? '');
    const isOperand = index >= end && !word.startsWith('-') && !isOptionValue;
    return isOperand ? [index] : [];
  });
  const programAt = operandIndexes[operandCount];
  // A misspelled option is not the start of a program. It is reported as an unknown option later.
  if (programAt === undefined || words.slice(end, programAt).some((word) => SEVERAL_LETTERS.test(word)))
    return;
  const quotedWords = words.map((word) => (/^[\w./:=,@%+-]+$/.test(word) ? word : `'${word}'`));
  const corrected = ['kvctl', ...quotedWords.slice(0, programAt), '--', ...quotedWords.slice(programAt)].join(
    ' ',
  );
  throw usage(`the program to run must follow --: ${corrected}`);
}

/** The options of a command, global ones included, that take the next word as their value: all but the boolean ones. */
function optionsWithValueOf(command: string): string[] {
  const [, definition] = commandNamed(command) ?? [];
  // `kind.yargs()` returns the option's yargs definition. Its argument matters only for error messages.
  const ownOptions = Object.entries(definition?.options ?? {})
    .filter(([, kind]) => kind.yargs('').type !== 'boolean')
    .map(([option]) => `--${option}`);
  return [...GLOBAL_OPTIONS_WITH_VALUE, ...ownOptions];
}

interface CommandWords {
  /** The name of the command, such as ['queue', 'add']. */
  readonly words: readonly string[];
  /** The index in the command line just after that name. */
  readonly end: number;
}

/** Returns the one or two words that name the command, and the index at which its operands can begin. */
export function commandOf(words: readonly string[]): CommandWords {
  const nonOptions = words.flatMap((word, index) =>
    word.startsWith('-') || GLOBAL_OPTIONS_WITH_VALUE.includes(words[index - 1] ?? '')
      ? []
      : [{ word, index }],
  );
  const commandWords = nonOptions.slice(0, commandLength(nonOptions.map(({ word }) => word)));
  return {
    words: commandWords.map(({ word }) => word),
    end: (commandWords.at(-1)?.index ?? words.length) + 1,
  };
}

/**
 * Moves the program to run into the `program` argument. If an operand was omitted, yargs has assigned the program to an
 * earlier positional.
 */
export function extractProgram(args: Arguments): void {
  if (operandsBeforeProgram(args._.join(' ')) === undefined) return;
  const operandWithProgram = POSITIONALS.find((each) => String(args[each]).startsWith(PROGRAM_PREFIX));
  if (operandWithProgram !== 'program' && typeof args['program'] === 'string')
    throw usage(
      `unexpected argument '${unescapeMessage(args['program'])}'; the program to run must follow --`,
    );
  // As in `kvctl lock -- make`, where the packed program has landed in the operand called `name`.
  if (operandWithProgram === 'name') throw usage('the name is missing before --');
  const words =
    operandWithProgram === undefined
      ? []
      : String(args[operandWithProgram]).slice(PROGRAM_PREFIX.length).split(ESCAPE);
  if (operandWithProgram !== undefined) delete args[operandWithProgram];
  args['program'] = words;
}

/** Restores the arguments as they were typed. */
export function unescapeOperands(args: Arguments): void {
  for (const [name, value] of Object.entries(args)) args[name] = unescaped(value);
}

function unescaped(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(unescaped);
  return typeof value === 'string' && value.startsWith(ESCAPE) ? value.slice(ESCAPE.length) : value;
}

/** Restores escaped words in a message: drops the prefix of each, and puts spaces between a program's arguments. */
export function unescapeMessage(text: string): string {
  return text.replace(/(^|[\s'"])\0+/g, '$1').replaceAll(ESCAPE, ' ');
}

/** The first word that looks like an option and is not in `knownOptions`. */
export function findUnknown(
  escapedWords: readonly string[],
  knownOptions: readonly string[],
): string | undefined {
  return escapedWords.find((word) => {
    const [, negation = '', name = ''] = /^--?(no-)?([^=]+)/.exec(word) ?? [];
    return name !== '' && !knownOptions.includes(name) && !knownOptions.includes(negation + name);
  });
}
