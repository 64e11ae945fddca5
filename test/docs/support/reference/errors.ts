/** The tables of docs/reference/ERRORS.md, from the docstrings of the error codes and the statuses that they map to. */
import { type ErrorCode, ERRORS, KvdError } from '@kvd/store-protocol';
import { describeError, EXIT, exitCodeOf } from '../../../../packages/tools/kvctl/src/errors.js';
import { type Reference, row, table, withLinks } from './markdown.js';
import { docstringsOf, sourcesOf } from './source.js';

/** A code, and a table with its row alone. */
type Entry = [code: string, markdown: string];

const NOT_OVER_HTTP: readonly ErrorCode[] = [
  'KVD_BAD_FRAME',
  'KVD_PROTOCOL_VERSION',
  'KVD_WRONG_CLUSTER',
  'KVD_CLOSED',
  'KVD_JOB_FAILED',
  'KVD_JOB_CANCELED',
  'KVD_NONDETERMINISTIC',
  'KVD_MACHINE_FAILED',
];
const RECOVERY_KINDS = [
  ['KVCTL_BACKUP_', 'store/recovery/src/errors.ts', 'BackupErrorKind'],
  ['KVCTL_ARCHIVE_', 'log/archive/src/errors.ts', 'ArchiveErrorKind'],
  ['KVCTL_RECOVER_', 'store/recovery/src/recover/recover-error.ts', 'RecoverErrorKind'],
] as const;
const CLI_ERROR = /new CliError\(\s*EXIT\.(\w+),\s*['`]?(KVCTL_\w*|error\.code)/g;
/** What CLI_ERROR finds of the codes that withRecoveryModule() composes. */
const COMPOSED_CODE = 'KVCTL_';
/** What it finds of the codes that `kvctl check` passes on from the checker. */
const CHECKER_CODE = 'error.code';

export function errorsReference(): Reference {
  return {
    entries: new Map([...kvdErrors(), ...kvctlErrors(), ...levelErrors()]),
    // The tables of one region have the same header, which is kept once.
    join: (tables) => [...new Set(tables.flatMap((each) => each.split('\n')))].join('\n'),
  };
}

function entryOf(
  code: string,
  meaning: string,
  columns: Readonly<Record<string, number | string>> = {},
): Entry {
  const cells = { code: `\`${code}\``, ...columns, 'meaning and what to do': withLinks(meaning) };
  return [code, table(Object.keys(cells), [row(...Object.values(cells).map(String))])];
}

function kvdErrors(): Entry[] {
  return [...docstringsOf('common/protocol/src/errors.ts', 'ERRORS')].map(([name, { text }]) => {
    const code = name as ErrorCode;
    return entryOf(code, text, {
      'HTTP status': NOT_OVER_HTTP.includes(code) ? '' : ERRORS[code].httpStatus,
      'exit code': exitCodeOf(new KvdError(code, '')),
    });
  });
}

function kvctlErrors(): Entry[] {
  const declared = docstringsOf('tools/kvctl/src/errors.ts', 'CliErrorCode');
  const thrown = thrownByKvctl();
  const undeclared = thrown.find(
    ({ code }) => code !== COMPOSED_CODE && code !== CHECKER_CODE && !declared.has(code),
  );
  if (undeclared !== undefined) throw new Error(`add ${undeclared.code} to the type CliErrorCode`);
  const columnsOf = (code: string): Record<string, string> => {
    const exitCodes = new Set(thrown.filter((each) => each.code === code).map((each) => each.exitCode));
    if (exitCodes.size === 0)
      throw new Error(`${code} is never thrown: remove it from the type CliErrorCode`);
    return { 'exit code': [...exitCodes].join(', ') };
  };
  const entries = [...declared].map(([code, { text }]) =>
    entryOf(code, text, columnsOf(code.startsWith('HISTORY_') ? CHECKER_CODE : code)),
  );
  for (const [prefix, file, type] of RECOVERY_KINDS)
    for (const [kind, { text }] of docstringsOf(file, type))
      entries.push(entryOf(prefix + kind.toUpperCase().replaceAll('-', '_'), text, columnsOf(COMPOSED_CODE)));
  return entries;
}

function thrownByKvctl(): { code: string; exitCode: number }[] {
  const calls = [...sourcesOf('tools/kvctl').values()].flatMap((text) => [...text.matchAll(CLI_ERROR)]);
  const other = new Error('any other error');
  return [
    ...calls.map(([, name, code = '']) => ({ code, exitCode: EXIT[name as keyof typeof EXIT] })),
    { code: describeError(other).code, exitCode: exitCodeOf(other) },
  ];
}

function levelErrors(): Entry[] {
  return [...docstringsOf('sdk/level/src/errors.ts', 'LevelErrorCode')].map(([code, { text }]) =>
    entryOf(code, text),
  );
}
