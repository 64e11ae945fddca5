/**
 * Converts yargs usage errors into kvctl's own messages, and rejects global options that would have no effect. No I/O.
 *
 * An option that changes the meaning of a command, such as --reason, is rejected where it has no effect, because the
 * user would wrongly rely on it. An option that only configures the client, such as --endpoints, is accepted even where
 * it is unused, because an alias or script may add it everywhere. --output applies to every command, since it also sets
 * the format of errors.
 *
 * An operand is a positional argument. A group is the commands with one first word, such as `member`.
 */
import { closestName } from '@kvd/store-protocol';
import type { Arguments } from 'yargs';
import { usage } from '../errors.js';
import { COMMAND_NAMES, commandNamed, COMMANDS, GROUPS } from './commands.js';
import { type GlobalOption, GLOBAL_OPTIONS, TLS_OPTIONS } from './define/globals.js';
import { type AnyCommandRow, commandName } from './command-table.js';

/** Names that other tools use, and the command that kvctl has for each. */
const COMMAND_SYNONYMS: Readonly<Record<string, string>> = {
  set: 'put',
  delete: 'del',
  remove: 'del',
  rm: 'del',
  list: 'scan',
  ls: 'scan',
  keys: 'scan',
  start: 'cluster up',
  up: 'cluster up',
  stop: 'cluster down',
  down: 'cluster down',
  backup: 'snapshot save',
  restore: 'snapshot restore',
  import: 'load',
  export: 'dump',
  history: 'log',
  'cluster start': 'cluster up',
  'cluster stop': 'cluster down',
  'member ls': 'member list',
  'lease ls': 'lease list',
  'snapshot check': 'snapshot status',
  'snapshot verify': 'snapshot status',
};

const WORD_SHOWN_MAX = 40;

/** The message for an unknown option. `knownNames` lists the valid option names. */
export function unknownOption(word: string, command: string, knownNames: readonly string[] = []): string {
  const shown = word.length > WORD_SHOWN_MAX ? `${word.slice(0, WORD_SHOWN_MAX)}…` : word;
  const [, name = ''] = /^--?([^=]+)/.exec(word) ?? [];
  const suggestion = name.length > 1 ? closestName(name, knownNames) : undefined;
  if (suggestion !== undefined) return `unknown option ${shown}; did you mean --${suggestion}?`;
  const isCommand = COMMAND_NAMES.includes(command);
  const dashesHint = /^-[a-z]{3,}$/i.test(word) ? '; long options have two dashes' : '';
  const help = `unknown option ${shown}${dashesHint}; kvctl ${isCommand ? `${command} ` : ''}--help lists them`;
  // Accepting --hex is the sign that a command takes keys or values, which may begin with a dash.
  if (!isCommand || !globalOptionsOf(command).includes('hex')) return help;
  const example = command === 'put' ? 'put k' : command;
  return `${help}; a key or value that begins with a dash must follow --: kvctl ${example} -- ${shown}`;
}

/** `words` are the typed words without options. */
function unknownCommand(words: readonly string[]): string {
  const [first = '', second] = words;
  const isSwapped = COMMAND_NAMES.includes(second ?? '') && !(first in GROUPS);
  if (isSwapped) return `the command comes first: kvctl ${[second, first, ...words.slice(2)].join(' ')}`;
  const group = first in GROUPS && second !== undefined ? `${first} ` : '';
  const typed = group === '' ? first : `${group}${second}`;
  const knownNames = COMMAND_NAMES.filter((name) => name.startsWith(group)).map((name) =>
    group === '' ? (name.split(' ')[0] ?? '') : name,
  );
  const suggestion = closestName(typed, [...new Set(knownNames), ...Object.keys(COMMAND_SYNONYMS)]);
  if (suggestion !== undefined)
    return `unknown command ${typed}; did you mean kvctl ${COMMAND_SYNONYMS[suggestion] ?? suggestion}?`;
  return `unknown command ${typed}; kvctl ${group}--help lists the commands`;
}

/**
 * Returns the error for a command line such as `kvctl put k --help`. A script may have meant --help as the value, and
 * would take exit code 0 for success. Returns null, meaning that help may be shown, if there are no operands or the
 * command takes no keys or values (it does not accept --hex).
 */
export function helpAmongOperandsError(words: readonly string[]): string | null {
  const command = words.slice(0, commandLength(words)).join(' ');
  if (words.length <= commandLength(words) || !globalOptionsOf(command).includes('hex')) return null;
  return 'nothing was done: a key or value named --help, -h or --version must follow --: kvctl put k -- --help';
}

/** The number of words that name the command: 2 with a subcommand, else 1. */
export function commandLength(words: readonly string[]): number {
  return (words[0] ?? '') in GROUPS || COMMAND_NAMES.includes(`${words[0]} ${words[1]}`) ? 2 : 1;
}

/** Rewrites the yargs error `message`, recognized by its English text. `words` are the command and its operands. */
export function usageMessage(message: string, words: readonly string[]): string {
  const command = words.slice(0, commandLength(words)).join(' ');
  const [, operandCountText] = /^Not enough non-option arguments: got (\d+)/.exec(message) ?? [];
  if (operandCountText !== undefined) return missingOperand(command, Number(operandCountText));
  const [, missingOptions] = /^Missing required arguments?: (.+)$/m.exec(message) ?? [];
  if (missingOptions !== undefined) {
    // yargs names missing options, but only counts missing operands.
    const options = missingOptions.split(', ').map((name) => `--${name}`);
    return `${options.join(' and ')} must be given`;
  }
  const [, option] = /^Not enough arguments following: (.+)$/.exec(message) ?? [];
  if (option !== undefined) {
    const typed = option.length === 1 ? `-${option}` : `--${option}`;
    return `${typed} needs a value; one that begins with a dash is written ${typed}=-…`;
  }
  const [, argument, invalidValue, choices] =
    /^Invalid values:\n +Argument: (.+), Given: "(.*)", Choices: (.+)$/m.exec(message) ?? [];
  if (argument !== undefined)
    return `${argument}: '${invalidValue}' is not one of ${choices?.replaceAll('"', '')}`;
  const [, unknownWords] = /^Unknown (?:commands?|arguments?): (.+)$/s.exec(message) ?? [];
  if (unknownWords === undefined) return message;
  if (!COMMAND_NAMES.includes(command)) return unknownCommand(words);
  if (unknownWords !== words.slice(commandLength(words)).join(', ')) return message;
  const quotingHint = command === 'put' ? '; quote a value that contains spaces' : '';
  return `unexpected argument '${unknownWords.replaceAll(', ', ' ')}': see kvctl ${command} --help${quotingHint}`;
}

/** The message for an operand that is missing after `operandCount` others. */
function missingOperand(command: string, operandCount: number): string {
  if (command === 'put' && operandCount === 1)
    return 'the value is missing: kvctl put KEY VALUE, where - reads it from stdin';
  const [usageString = command] = commandNamed(command) ?? [];
  return `${usageString.match(/<[^>]+>/g)?.[operandCount] ?? 'an argument'} is missing: kvctl ${usageString}; see kvctl ${command} --help`;
}

const UNUSED_OPTION_REASONS: Readonly<Record<GlobalOption, string>> = {
  endpoints: 'does not connect to a cluster',
  'tls-ca': 'does not connect to a cluster',
  'tls-cert': 'does not connect to a cluster',
  'tls-key': 'does not connect to a cluster',
  insecure: 'does not connect to a cluster',
  timeout: 'does not wait for a cluster',
  consistency: 'reads nothing that could be stale',
  'max-staleness': 'reads nothing that could be stale',
  principal: 'makes no change that is recorded in the history',
  reason: 'makes no change that is recorded in the history',
  hex: 'takes no keys or values',
  base64: 'takes no keys or values',
};

/** The global options that a command accepts even if it does not use them. */
const ACCEPTED_WHEN_UNUSED: readonly GlobalOption[] = [
  'endpoints',
  ...TLS_OPTIONS,
  'insecure',
  'timeout',
  'principal',
];

/**
 * True when an option is accepted by a command that does not use it. --endpoints is not accepted by `kvctl
 * cluster`, which works on the cluster in --dir.
 */
export function mayBeUnused(name: GlobalOption, command: string): boolean {
  return ACCEPTED_WHEN_UNUSED.includes(name) && !(name === 'endpoints' && command.startsWith('cluster'));
}

/** The global options that a command can use. For a group, those of all its commands. For an unknown command, all. */
export function globalOptionsOf(command: string): readonly GlobalOption[] {
  const rows = Object.entries(COMMANDS).filter(([usageString]) =>
    `${commandName(usageString)} `.startsWith(`${command} `),
  );
  return rows.length === 0
    ? GLOBAL_OPTIONS
    : GLOBAL_OPTIONS.filter((name) => rows.some(([, { globalOptions }]) => globalOptions.includes(name)));
}

/** The global options among the typed words, in the order of `GLOBAL_OPTIONS`. */
export function globalOptionsIn(words: readonly string[]): readonly GlobalOption[] {
  const typed = new Set(
    words.map((word) =>
      /^-e(=|$)/.test(word) ? 'endpoints' : /^--?(?:no-)?([a-z0-9-]+)(=|$)/.exec(word)?.[1],
    ),
  );
  return GLOBAL_OPTIONS.filter((name) => typed.has(name));
}

/**
 * @param words the typed words, escaped (operands.ts) so that only options begin with a dash
 * @param args the same words as parsed by yargs
 * @throws CliError usage for an option that has no effect on this command
 */
export function rejectUnusedOptions(words: readonly string[], args: Arguments, row: AnyCommandRow): void {
  const command = args._.join(' ');
  // For some commands the arguments decide which options apply. form() then names the variant that was typed.
  const [variantName, usedOptions] = row.form?.(args) ?? ['', row.globalOptions];
  const unusedOption = globalOptionsIn(words).find(
    (name) => !usedOptions.includes(name) && !mayBeUnused(name, command),
  );
  if (unusedOption === undefined) return;
  // Only kvctl cluster refuses --endpoints.
  const hint = unusedOption === 'endpoints' ? '; use --dir to select the cluster' : '';
  throw usage(
    `--${unusedOption} has no effect: kvctl ${`${command} ${variantName}`.trim()} ${UNUSED_OPTION_REASONS[unusedOption]}${hint}`,
  );
}
