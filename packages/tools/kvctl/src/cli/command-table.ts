/**
 * The types and helpers with which kvctl's commands are defined, and their registration with yargs. A command is one
 * row of a table. The row's key is its usage string, such as `queue add <name> <data>`, and the row holds the command's
 * options and handler. Help, parsing, completion and argument types are derived from the row. commands.ts lists all
 * rows. An operand is a positional argument. A group is the commands with one first word, such as `queue`.
 */
import type { Arguments, Argv } from 'yargs';
import type { Context, GlobalArgs } from '../context.js';
import type { ExitCode } from '../errors.js';
import type { GlobalOption } from './define/globals.js';
import type { OptionKind } from './option-kinds.js';

export type { OptionKind };

/**
 * A command's options and operands, by name. An `OptionKind<T>` declares one of them, with a parsed value of type T.
 * Its method `yargs()` returns the declaration in the form that yargs takes.
 */
type OptionKinds = Readonly<Record<string, OptionKind<unknown>>>;

/** Converts a kebab-case string type to camel case. */
type Camel<S> = S extends `${infer A}-${infer B}` ? `${A}${Capitalize<Camel<B>>}` : S;
/** The parsed arguments of a command, by camel-case name: keepLease for --keep-lease. */
export type Args<K extends OptionKinds> = {
  readonly [N in keyof K as Camel<N>]: K[N] extends OptionKind<infer T> ? T : never;
};

/**
 * Extra inputs of a command handler. `shell` runs the interactive `kvctl shell`. It is injected because it imports all
 * commands, so importing it from a row would be a cycle. `kvdFlags` are the words after -- in `kvctl cluster up`.
 */
export interface CommandExtras {
  readonly shell: (context: Context) => Promise<ExitCode>;
  readonly kvdFlags: readonly string[] | undefined;
}

interface CommandRow<K extends OptionKinds, A = Args<K>> {
  /** The one-line description in --help. */
  readonly summary: string;
  /** The global options, such as --endpoints, that can have an effect on this command. */
  readonly globalOptions: readonly GlobalOption[];
  /**
   * For a command with several variants, where the arguments decide which global options have an effect. Given the
   * arguments, returns a pair: the variant's name for error messages, and the global options that it uses.
   */
  readonly form?: (args: A) => readonly [string, readonly GlobalOption[]];
  /** The options, and the operands that appear in the usage string. */
  readonly options?: K;
  /** Text that --help prints after the options. */
  readonly epilogue?: string;
  /** Marks the command that its group runs when no subcommand is given. */
  readonly isDefault?: true;
  /** Returning no exit code means success. */
  readonly run: (context: Context, args: A, extras: CommandExtras) => Promise<ExitCode | void>;
}

/** A row with its argument types erased. */
export type AnyCommandRow = CommandRow<OptionKinds, object>;

/** Runs a kvctl command line, as `kvctl shell` does. `inherited` are default options, which `words` override. */
export type RunCommand = (
  words: readonly string[],
  contextOf: (args: GlobalArgs) => Context,
  inherited: readonly string[],
) => Promise<ExitCode>;

/** Rows keyed by usage string, such as `put <key> <value>`. */
export type CommandRows = Readonly<Record<string, AnyCommandRow>>;

/**
 * Defines a row. Infers the argument types of `run` from `options`, then erases them so that all rows fit one table.
 */
export function command<K extends OptionKinds>(row: CommandRow<K>): AnyCommandRow {
  return row as unknown as AnyCommandRow;
}

/** The argument type that a command handler takes after its Context. */
type ArgsOf<F> = F extends (context: Context, args: infer A) => Promise<ExitCode> ? A : never;

/** Returns a handler that imports a slow-loading module on demand and calls its function `name`. */
export function lazy<M, F extends keyof M>(load: () => Promise<M>, name: F) {
  return async (context: Context, args: ArgsOf<M[F]>): Promise<ExitCode> => {
    const run = (await load())[name] as (context: Context, args: unknown) => Promise<ExitCode>;
    return run(context, args);
  };
}

/** A usage string without its operands: `queue add`. */
export const commandName = (usageString: string): string => usageString.replace(/ [<[].*/, '');

/** Called with the row that yargs matched and the parsed arguments. */
export type RunRow = (row: AnyCommandRow, args: Arguments<GlobalArgs>) => Promise<void>;

/**
 * Registers the rows with yargs. `groupSummaries` has the help text of each command group, by the group's name.
 */
export function defineRows(
  cli: Argv<GlobalArgs>,
  rows: CommandRows,
  groupSummaries: Readonly<Record<string, string>>,
  run: RunRow,
): void {
  const definedGroups = new Set<string>();
  for (const [usageString, row] of Object.entries(rows)) {
    const [group = ''] = usageString.split(' ', 1);
    const groupSummary = groupSummaries[group];
    // A command outside any group is registered directly. A group is registered whole, when its first row is reached.
    if (groupSummary === undefined) defineCommand(cli, usageString, row, run);
    else if (!definedGroups.has(group)) {
      definedGroups.add(group);
      const groupRows = Object.entries(rows).filter(([usage]) => usage.startsWith(`${group} `));
      cli.command(group, groupSummary, (builder) => {
        builder.demandCommand(1, `missing subcommand: kvctl ${group} --help lists them`);
        // An option shared by all subcommands becomes an option of the group.
        for (const [name, kind] of Object.entries(row.options ?? {}))
          if (isOptionOfAll(groupRows, name, kind)) builder.option(name, kind.yargs(`--${name}`));
        for (const [usage, groupRow] of groupRows) {
          const usageWithoutGroup = usage.slice(group.length + 1);
          defineCommand(builder, usageWithoutGroup, groupRow, run);
        }
      });
    }
  }
}

/** Registers one command, with its operands and options. */
function defineCommand(parser: Argv<GlobalArgs>, usageString: string, row: AnyCommandRow, run: RunRow): void {
  parser.command(
    // '$0' is yargs' alias for the default command.
    row.isDefault ? [usageString, '$0'] : usageString,
    row.summary,
    (builder) => {
      for (const [name, kind] of Object.entries(row.options ?? {})) {
        if (isOperand(usageString, name)) builder.positional(name, kind.yargs(name) as object);
        else builder.option(name, kind.yargs(`--${name}`));
      }
      if (Object.values(row.options ?? {}).some(({ isList }) => isList))
        builder.parserConfiguration({ 'duplicate-arguments-array': true });
      return builder.epilogue(row.epilogue ?? '');
    },
    (args) => run(row, args),
  );
}

/** True if every row has this very option under `name`, and none takes it as an operand. */
function isOptionOfAll(
  rows: readonly (readonly [usageString: string, row: AnyCommandRow])[],
  name: string,
  kind: OptionKind<unknown>,
): boolean {
  return rows.every(
    ([usageString, { options }]) => options?.[name] === kind && !isOperand(usageString, name),
  );
}

/** True if the usage string contains `name` as `<name>`, `[name]`, `<name..>` or `[name..]`. */
export const isOperand = (usageString: string, name: string): boolean =>
  new RegExp(`[<[]${name}(\\.\\.)?[>\\]]`).test(usageString);

/** The name of an argument as it is typed: keep-lease for keepLease. */
export const toKebabCase = (name: string): string =>
  name.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
