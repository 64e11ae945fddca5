/** The global options of kvctl. Each row of the command table declares which of them it uses. */
import type { Argv, Options } from 'yargs';
import { DEFAULT_ENDPOINT, DEFAULT_TIMEOUT_MS, type GlobalArgs } from '../../context.js';
import { number } from '../option-kinds.js';

const TIMEOUT_MS_MAX = 3_600_000;
const GROUP = 'Options of most commands:';

export const TLS = ['tls-ca', 'tls-cert', 'tls-key'] as const;
const KEYS = ['hex', 'base64'] as const;
export const VALUED = ['endpoints', ...TLS, 'timeout', 'consistency', 'principal', 'reason'] as const;
export const GLOBALS = [...VALUED, ...KEYS] as const;
export type GlobalOption = (typeof GLOBALS)[number];

/**
 * The option sets of commands that connect to replicas, that read, and that write, followed by the same sets for
 * commands that take keys.
 */
export const CONNECTS: readonly GlobalOption[] = ['endpoints', ...TLS, 'timeout'];
export const READS: readonly GlobalOption[] = [...CONNECTS, 'consistency'];
export const CHANGES: readonly GlobalOption[] = [...CONNECTS, 'principal', 'reason'];
export const CONNECTS_KEYS: readonly GlobalOption[] = [...CONNECTS, ...KEYS];
export const READS_KEYS: readonly GlobalOption[] = [...READS, ...KEYS];
export const CHANGES_KEYS: readonly GlobalOption[] = [...CHANGES, ...KEYS];

/** An option whose value is determined automatically if it is omitted. */
export const AUTO: Options = { default: 'auto', requiresArg: true };

const stringOption = (describe: string, fallback?: string): Options => ({
  type: 'string',
  requiresArg: true,
  default: fallback,
  describe,
});

/** A function, because the environment may change before the command line is parsed. */
const options = (): Readonly<Record<GlobalOption | 'output' | 'token-file', Options>> => ({
  endpoints: {
    ...stringOption(
      `ask these replicas, HOST:PORT,…; one is enough [KVCTL_ENDPOINTS, or ${DEFAULT_ENDPOINT}]`,
      process.env.KVCTL_ENDPOINTS || DEFAULT_ENDPOINT,
    ),
    alias: 'e',
  },
  'tls-ca': stringOption(
    'connect by TLS, to replicas with a certificate of the CA in this file [KVCTL_TLS_CA]',
    process.env.KVCTL_TLS_CA,
  ),
  'tls-cert': stringOption(
    'show the replicas the certificate in this file [KVCTL_TLS_CERT]',
    process.env.KVCTL_TLS_CERT,
  ),
  'tls-key': stringOption('with the key in this file [KVCTL_TLS_KEY]', process.env.KVCTL_TLS_KEY),
  output: {
    ...stringOption('print text for people, or json for programs: one object a line [text]', 'text'),
    alias: 'o',
    choices: ['text', 'json'],
  },
  timeout: number(
    `give up an operation after this many ms, retries included [${DEFAULT_TIMEOUT_MS}; lock and elect: never]`,
    1,
    TIMEOUT_MS_MAX,
  ).yargs('--timeout'),
  'token-file': stringOption('show the token in this file [KVCTL_TOKEN has the token itself]'),
  consistency: {
    ...stringOption(
      'read linearizable, or stale: without a majority, perhaps an older state [linearizable]',
      'linearizable',
    ),
    choices: ['linearizable', 'stale'],
  },
  principal: stringOption(
    "name the author of changes in the history; '' names nobody [KVCTL_PRINCIPAL, or USER@HOST]",
    process.env.KVCTL_PRINCIPAL,
  ),
  reason: stringOption('note the reason for changes in the history'),
  hex: { type: 'boolean', describe: 'take keys and values as hex, and list those that are no text so' },
  base64: { type: 'boolean', describe: 'take keys and values as base64' },
});

/** Options that the command does not use are hidden from its help, but still parsed so that they can be rejected. */
export function defineGlobals(cli: Argv, used: readonly GlobalOption[]): Argv<GlobalArgs> {
  if (!used.includes('endpoints')) cli.hide('e');
  cli.group(['help', 'version'], 'Options:');
  for (const [name, each] of Object.entries(options())) {
    const hidden = GLOBALS.some((each) => each === name) && !used.some((each) => each === name);
    cli.option(name, { ...each, global: true, hidden, group: GROUP });
  }
  return cli as unknown as Argv<GlobalArgs>;
}
