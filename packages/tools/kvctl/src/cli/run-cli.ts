/**
 * Parses the kvctl command line and runs the command. The commands are listed in commands.ts.
 *
 * Operands (positional arguments) that begin with a dash are escaped before yargs sees them, and restored before the
 * handler runs (operands.ts). A `row` is the definition of one command. The `Context` gives its handler the global
 * options, a client and the output.
 */
import yargs, { type Arguments, type Argv } from 'yargs';
import { Context, type GlobalArgs, withHint } from '../context.js';
import { EXIT, type ExitCode, usage } from '../errors.js';
import { readVersion } from '../paths.js';
import { tablesFor } from './commands.js';
import { completeKeys, completeSites, isBeforeKey } from './completion.js';
import { defineGlobals, GLOBAL_OPTIONS } from './define/globals.js';
import {
  commandOf,
  findUnknown,
  unescapeMessage,
  escapeOperands,
  splitFlags,
  extractProgram,
  unescapeOperands,
} from './operands.js';
import { type AnyCommandRow, toKebabCase, defineRows, type RunRow } from './command-table.js';
import {
  helpAmongOperandsError,
  rejectUnusedOptions,
  unknownOption,
  usageMessage,
  globalOptionsOf,
} from './usage-errors.js';

const HELP_COLUMNS_MAX = 80;
/** The first argument that a completion script passes. */
const COMPLETE = '--get-yargs-completions';
/** How long tab completion waits for the cluster. */
const COMPLETION_MS = 1_000;

type ContextFactory = (args: GlobalArgs) => Context;

/**
 * Runs the command in `argv` and returns the exit code of kvctl.
 *
 * @param inherited default options, which `argv` overrides. They need not apply to this command.
 * @throws CliError, KvdError if the command fails
 */
export async function runCli(
  argv: readonly string[],
  contextOf: ContextFactory = (args) => new Context(args),
  inherited: readonly string[] = [],
): Promise<ExitCode> {
  if (argv[0] === COMPLETE) return complete(argv, contextOf);
  // In `kvctl cluster up … -- FLAGS`, the words after -- are for the kvd server.
  const [kvctlArgs, kvdFlags] = splitFlags(argv);
  const escapedWords = escapeOperands(kvctlArgs);
  let exitCode: ExitCode = EXIT.done;
  const cli = makeCli(escapedWords, async (row, args) => {
    rejectRepeatedOptions(escapedWords, row);
    keepLastOfRepeatedOptions(args, row);
    extractProgram(args);
    rejectUnusedOptions(escapedWords, args, row);
    unescapeOperands(args);
    const context = contextOf(args);
    try {
      exitCode = (await row.run(context, args, { shell, kvdFlags })) ?? EXIT.done;
    } catch (error) {
      throw await withHint(error, context);
    }
  });
  // With a parse callback, yargs hands over the text of --help or --version instead of printing it.
  let help = '';
  const args = await cli.parseAsync([...inherited, ...escapedWords], {}, (_error, _args, output) => {
    help = output;
  });
  if (help === '') return exitCode;
  // `kvctl put k --help` must fail: a script may have meant --help as the value, and would take exit 0 for success.
  const helpError = helpAmongOperandsError(args._.map(String));
  if (helpError !== null) {
    if (args['help'] === true && args.output !== 'json') process.stderr.write(`${help}\n\n`);
    throw usage(helpError);
  }
  process.stdout.write(`${help}\n`);
  return exitCode;
}

/** @throws CliError usage if the command line repeats an option that may be given only once */
function rejectRepeatedOptions(escapedWords: readonly string[], row: AnyCommandRow): void {
  for (const [name, { isSingle }] of Object.entries(row.options ?? {})) {
    if (isSingle && escapedWords.filter((word) => word.split('=', 1)[0] === `--${name}`).length > 1)
      throw usage(`--${name} can be given only once; nothing was done`);
  }
}

/** Prints the completions of the last word: keys or sites from the cluster, or else the suggestions of yargs. */
async function complete(argv: readonly string[], contextOf: ContextFactory): Promise<ExitCode> {
  // Skip the completion flag and the program name.
  const words = argv.slice(2);
  const names = await completionsFromCluster(words, contextOf).catch(() => []);
  // yargs would take a last word of - or -- for an operand or the separator. Append _ so that it completes options.
  const completionArgs = argv.with(-1, argv.at(-1)?.replace(/^--?$/, '$&_') ?? '');
  if (names.length > 0) process.stdout.write(`${names.join('\n')}\n`);
  else await makeCli(words, async () => undefined).parseAsync(completionArgs);
  return EXIT.done;
}

/**
 * Returns the keys or sites that complete the last word. Empty if that word is neither.
 * @throws if the cluster does not respond
 */
async function completionsFromCluster(
  words: readonly string[],
  contextOf: ContextFactory,
): Promise<readonly string[]> {
  const lastWord = words.at(-1) ?? '';
  const { end: firstOperandAt } = commandOf(words);
  const isKey = isBeforeKey(words.slice(firstOperandAt - 1, -1));
  const isSiteList = words.includes('member') && words.at(-2) === 'prefer-leader';
  if (lastWord.startsWith('-') || !(isKey || isSiteList)) return [];
  // Parse only the global options, which give the endpoints and the key encoding.
  const globalArgs = await defineGlobals(yargs(words.slice(0, -1)), GLOBAL_OPTIONS)
    .help(false)
    .version(false)
    .fail(false)
    .parseAsync();
  const context = contextOf({ ...globalArgs, timeout: COMPLETION_MS, consistency: 'stale' });
  if (isKey) return context.withClient((client) => completeKeys(client, lastWord, context.encoding));
  const { siteNames } = await import('../commands/members.js');
  return completeSites(await siteNames(context), lastWord);
}

/** Creates the parser for the escaped `argv` (operands.ts). It calls `run` for the matched command. */
function makeCli(argv: readonly string[], run: RunRow): Argv<GlobalArgs> {
  /** The command and its operands, once yargs has seen them. Some errors come before that. */
  let { words: positionalWords } = commandOf(argv);
  const commandName = positionalWords.join(' ');
  const cli = defineGlobals(withLazyHelp(withPlainHelp(yargs().locale('en'))), globalOptionsOf(commandName))
    .scriptName('kvctl')
    .usage('$0 COMMAND [OPTIONS]\n\nReads and changes the keys of a kvd cluster, and runs clusters.')
    .parserConfiguration({
      'dot-notation': false,
      'duplicate-arguments-array': false,
      'parse-numbers': false,
      'parse-positional-numbers': false,
    })
    .exitProcess(false)
    .strictCommands()
    .strict()
    .demandCommand(1, 'missing command; kvctl --help lists them')
    .help('help', 'show this help')
    .version('version', 'show the version', readVersion())
    .alias('h', 'help')
    .wrap(Math.min(HELP_COLUMNS_MAX, process.stdout.columns || HELP_COLUMNS_MAX))
    .epilogue(
      'kvctl COMMAND --help shows the options of a command.\n\n' +
        'Exit codes: 0 success, 1 negative result, 2 usage error, 3 unavailable,\n' +
        '4 refused, 5 outcome unknown.\n\n' +
        'Environment: KVCTL_ENDPOINTS, KVCTL_TLS_CA, KVCTL_TLS_CERT, KVCTL_TLS_KEY,\n' +
        'KVCTL_TOKEN, KVCTL_INSECURE, KVCTL_PRINCIPAL, KVCTL_HISTORY.\n\n' +
        'See docs/guide/TOOLS.md and docs/reference/COMMANDS.md.',
    )
    // The final `true` runs this middleware before validation, so that the handler in fail() has the words.
    .middleware(({ _: positionals }) => {
      if (positionals.length > 0) positionalWords = positionals.map((word) => unescapeMessage(String(word)));
    }, true)
    .fail((message: string | null, error: Error | undefined) => {
      // Errors thrown by a command arrive unchanged; option errors arrive as yargs errors.
      if (error !== undefined && error.name !== 'YError') throw error;
      const yargsMessage = unescapeMessage(message ?? error?.message ?? '');
      const knownOptions: string[] = cli.parsed ? Object.keys(cli.parsed.aliases) : [];
      const unknownWord = /^(Unknown argument|Not enough non-option)/.test(yargsMessage)
        ? findUnknown(argv, knownOptions)
        : undefined;
      throw usage(
        unknownWord === undefined
          ? usageMessage(yargsMessage, positionalWords)
          : unknownOption(
              unknownWord,
              commandName,
              // Do not suggest the camelCase aliases that yargs adds.
              knownOptions.filter((option) => !/[A-Z]/.test(option)),
            ),
      );
    });
  defineRows(cli, ...tablesFor(positionalWords), run);
  return cli;
}

/**
 * If a command has a repeatable option, yargs turns every repeated option into an array. For the options that are not
 * repeatable, this keeps only the last value.
 */
function keepLastOfRepeatedOptions(args: Arguments, { options = {} }: AnyCommandRow): void {
  for (const [name, value] of Object.entries(args)) {
    const kind = options[toKebabCase(name)];
    // The result of a custom coerce function is left as it is.
    if (Array.isArray(value) && name !== '_' && !kind?.isList && kind?.yargs('').coerce === undefined)
      args[name] = value.at(-1);
  }
}

/**
 * Hides types, choices and defaults from the help, because the descriptions state them. The yargs typings lack this
 * method.
 */
function withPlainHelp(cli: Argv): Argv {
  const { usageConfiguration } = cli as unknown as Record<string, (configuration: object) => void>;
  usageConfiguration?.call(cli, { 'hide-types': true });
  return cli;
}

/**
 * Makes yargs render a command's help only when it is asked for. Otherwise yargs renders it whenever the command runs,
 * for handlers that print it. Ours never do, and rendering takes longer than parsing. The yargs typings lack these
 * methods.
 */
function withLazyHelp(cli: Argv): Argv {
  const internals = cli as unknown as {
    getInternalMethods(): { getUsageInstance(): { cacheHelpMessage(): void } };
  };
  internals.getInternalMethods().getUsageInstance().cacheHelpMessage = () => undefined;
  return cli;
}

async function shell(context: Context): Promise<ExitCode> {
  return (await import('../commands/shell.js')).shell(context, runCli);
}
