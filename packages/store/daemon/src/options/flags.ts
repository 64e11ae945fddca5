/** Parses the command-line flags and prints --help. The options are defined in option-table.ts. */
import { closestName } from '@kvd/store-protocol';
import type { Argv } from 'yargs';
import { badUsage } from '@kvd/host';
import { helpText, isList, OPTION_NAMES, OPTION_TABLE, type OptionName } from './option-table.js';
import yargs from 'yargs';

const HELP_COLUMNS = 80;
const MAIN_GROUP = 'Options:';
/** -f is short for --chaos-fail-rate, the probability of an injected failure. This is its value without a number. */
const DEFAULT_FAIL_RATE = 0.25;

/** Returns the heading under which --help lists an option. */
function groupOf(name: OptionName): string {
  if (name.startsWith('chaos-')) return 'Fault injection, for tests:';
  return TUNING.includes(name) ? 'Tuning:' : MAIN_GROUP;
}

const TUNING: readonly OptionName[] = [
  'tick-ms',
  'heartbeat-ms',
  'election-timeout-ms',
  'slow-leader-ms',
  'leader-hold-down-ms',
  'accept-quorum',
  'alpha',
  'in-flight-slots',
  'batch-bytes',
  'batch-commands',
  'snapshot-slots',
  'scrub-interval-ms',
];

/**
 * Returns a map from the name of each given flag to its unparsed value. For --help or --version, returns the text to
 * print instead. Throws a StartError (exit code 2) for bad usage.
 */
export async function readFlags(
  argv: readonly string[],
  version: string,
): Promise<Map<string, string> | string> {
  let parser = withPlainHelp(yargs())
    .scriptName('kvd')
    // English in every locale, because yargs would translate only its own messages and not kvd's.
    .locale('en')
    .usage(
      '$0 --id N --data DIRECTORY --peers ID=HOST:PORT,…\n' +
        '$0 --id N --data DIRECTORY --join HOST:PORT,… --listen HOST:PORT\n\n' +
        'Runs one replica of a kvd cluster. With --peers it founds the cluster, with\n' +
        '--join it joins one. Later starts need only --id and --data.',
    )
    .parserConfiguration({
      'camel-case-expansion': false,
      'dot-notation': false,
      'parse-numbers': false,
      'boolean-negation': false,
      'short-option-groups': false,
    })
    .option('config', {
      type: 'string',
      requiresArg: true,
      describe: 'read options from this JSON file, using the flag names as keys',
      group: MAIN_GROUP,
    })
    .group(['help', 'version'], MAIN_GROUP)
    .epilogue(
      'Every option is also an environment variable, e.g. KVD_TICK_MS for --tick-ms.\n' +
        'Flags override the environment, which overrides the file.\n\n' +
        'Exit codes: 0 clean, 2 bad usage, 3 foreign or locked data directory,\n' +
        '4 storage failed, 5 port in use, 6 removed from the cluster, 70 internal error.\n\n' +
        'See docs/guide/DEPLOY.md and docs/reference/OPTIONS.md.',
    )
    .help('help', 'show this help')
    .version('version', 'show the version', version)
    .strict()
    .wrap(HELP_COLUMNS)
    .exitProcess(false);
  // Every flag is read as a string, and options.ts converts it. A `switch` is a boolean flag, which needs no value.
  for (const name of OPTION_NAMES) {
    parser = parser.option(name, {
      type: 'string',
      requiresArg: OPTION_TABLE[name].kind !== 'switch',
      describe: helpText(name),
      group: groupOf(name),
    });
  }
  parser = parser.option('f', {
    type: 'string',
    describe: `short for --chaos-fail-rate [${DEFAULT_FAIL_RATE}]`,
    group: groupOf('chaos-fail-rate'),
  });
  let text = '';
  const parsed = await parser.parseAsync([...argv], {}, (error, _argv, output) => {
    text = output;
    if (error !== undefined && error !== null) throw badUsage(withSuggestion(error.message));
  });
  if (parsed['help'] === true || parsed['version'] === true) return text;
  const flags = new Map<string, string>();
  for (const name of [...OPTION_NAMES, 'config']) {
    const rawValue = parsed[name];
    // yargs returns an array for a repeated flag. Only list options may be repeated.
    const value = Array.isArray(rawValue) && isList(name) ? rawValue.join(',') : rawValue;
    if (Array.isArray(value)) throw badUsage(`--${name} is given ${value.length} times`);
    if (typeof value === 'string') flags.set(name, value);
  }
  addFailRate(flags, parsed['f']);
  return flags;
}

/** `rawValue` is the number after -f, an empty string for a bare -f, or undefined if there is no -f. */
function addFailRate(flags: Map<string, string>, rawValue: unknown): void {
  if (rawValue === undefined) return;
  if (typeof rawValue !== 'string' || flags.has('chaos-fail-rate'))
    throw badUsage('-f is short for --chaos-fail-rate: specify only one of them, once');
  flags.set('chaos-fail-rate', String(rawValue || DEFAULT_FAIL_RATE));
}

/**
 * Hides the option types in the help, where all would be shown as strings. The yargs type declarations lack this
 * method.
 */
function withPlainHelp(parser: Argv): Argv {
  const { usageConfiguration } = parser as unknown as Record<string, (configuration: object) => void>;
  usageConfiguration?.call(parser, { 'hide-types': true });
  return parser;
}

/** Adds a "did you mean" suggestion to a yargs error message. */
function withSuggestion(message: string): string {
  const [, typed = ''] = /^Unknown arguments?: ([\w-]+)/.exec(message) ?? [];
  const suggestion = typed === '' ? undefined : closestName(typed, [...OPTION_NAMES, 'config']);
  return suggestion === undefined ? message : `${message}; did you mean --${suggestion}?`;
}
