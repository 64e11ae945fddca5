/**
 * The global options of kvctl, such as --endpoints. Each command declares which of them it uses, and its --help shows
 * only those. Brackets at the end of a description give the default or the environment variable.
 */
import type { Argv, Options } from 'yargs';
import { DEFAULT_ENDPOINT, DEFAULT_TIMEOUT_MS, type GlobalArgs } from '../../context.js';
import { number } from '../option-kinds.js';

const TIMEOUT_MS_MIN = 1;
const TIMEOUT_MS_MAX = 3_600_000;
const GROUP = 'Global options:';

export const TLS_OPTIONS = ['tls-ca', 'tls-cert', 'tls-key'] as const;
const ENCODING_OPTIONS = ['hex', 'base64'] as const;
/** The global options that take a value, unlike the boolean --hex, --base64 and --insecure. */
export const VALUE_OPTIONS = [
  'endpoints',
  ...TLS_OPTIONS,
  'timeout',
  'consistency',
  'max-staleness',
  'principal',
  'reason',
] as const;
/** The options that a command may or may not use. --output and --token-file apply to all, so they are not listed. */
export const GLOBAL_OPTIONS = [...VALUE_OPTIONS, ...ENCODING_OPTIONS, 'insecure'] as const;
export type GlobalOption = (typeof GLOBAL_OPTIONS)[number];

/** Sets for commands to declare. Every command that connects to replicas uses this one. */
export const CONNECTION_OPTIONS: readonly GlobalOption[] = [
  'endpoints',
  ...TLS_OPTIONS,
  'insecure',
  'timeout',
];
export const READ_OPTIONS: readonly GlobalOption[] = [...CONNECTION_OPTIONS, 'consistency', 'max-staleness'];
export const WRITE_OPTIONS: readonly GlobalOption[] = [...CONNECTION_OPTIONS, 'principal', 'reason'];
/** The KEY_ sets add --hex and --base64, for commands that take keys or values. */
export const KEY_CONNECTION_OPTIONS: readonly GlobalOption[] = [...CONNECTION_OPTIONS, ...ENCODING_OPTIONS];
export const KEY_READ_OPTIONS: readonly GlobalOption[] = [...READ_OPTIONS, ...ENCODING_OPTIONS];
export const KEY_WRITE_OPTIONS: readonly GlobalOption[] = [...WRITE_OPTIONS, ...ENCODING_OPTIONS];

/** An option whose value is determined automatically if it is omitted. */
export const AUTO: Options = { default: 'auto', requiresArg: true };

const stringOption = (describe: string, fallback?: string): Options => ({
  type: 'string',
  requiresArg: true,
  default: fallback,
  describe,
});

/** The yargs definitions. A function, so that environment variables are read when the command line is parsed. */
export const globalOptionDefinitions = (): Readonly<
  Record<GlobalOption | 'output' | 'token-file', Options>
> => ({
  endpoints: {
    ...stringOption(
      `replicas to connect to, HOST:PORT,…; one is enough [KVCTL_ENDPOINTS, or ${DEFAULT_ENDPOINT}]`,
      process.env.KVCTL_ENDPOINTS || DEFAULT_ENDPOINT,
    ),
    alias: 'e',
  },
  'tls-ca': stringOption(
    'connect with TLS, and verify the replicas against the CA in this file [KVCTL_TLS_CA]',
    process.env.KVCTL_TLS_CA,
  ),
  'tls-cert': stringOption('client certificate file [KVCTL_TLS_CERT]', process.env.KVCTL_TLS_CERT),
  'tls-key': stringOption(
    'private key file of the client certificate [KVCTL_TLS_KEY]',
    process.env.KVCTL_TLS_KEY,
  ),
  insecure: {
    type: 'boolean',
    default: process.env.KVCTL_INSECURE === 'true' || undefined,
    describe: 'send a token or password to other machines without TLS [KVCTL_INSECURE=true]',
  },
  output: {
    ...stringOption('output format: text, or json with one object per line [text]', 'text'),
    alias: 'o',
    choices: ['text', 'json'],
  },
  timeout: number(
    `timeout of an operation in ms, including retries [${DEFAULT_TIMEOUT_MS}; lock and elect: none]`,
    TIMEOUT_MS_MIN,
    TIMEOUT_MS_MAX,
  ).yargs('--timeout'),
  'token-file': stringOption('authenticate with the token in this file [the token in KVCTL_TOKEN]'),
  consistency: {
    ...stringOption(
      'read consistency: linearizable, or stale, which needs no quorum but may return old data [linearizable]',
    ),
    choices: ['linearizable', 'stale'],
  },
  'max-staleness': number(
    'read from a nearby replica if its data is at most this many ms old, and otherwise linearizably',
    0,
  ).yargs('--max-staleness'),
  principal: stringOption(
    "author to record in the history; '' records none [KVCTL_PRINCIPAL, or USER@HOST]",
    process.env.KVCTL_PRINCIPAL,
  ),
  reason: stringOption('reason to record in the history'),
  hex: { type: 'boolean', describe: 'keys and values are given in hex; binary ones are listed in hex' },
  base64: { type: 'boolean', describe: 'keys and values are given in base64' },
});

/** Options that the command does not use are hidden from its help, but still parsed so that they can be rejected. */
export function defineGlobals(cli: Argv, used: readonly GlobalOption[]): Argv<GlobalArgs> {
  // -e is the alias of --endpoints.
  if (!used.includes('endpoints')) cli.hide('e');
  cli.group(['help', 'version'], 'Options:');
  for (const [name, definition] of Object.entries(globalOptionDefinitions())) {
    const appliesToAllCommands = !GLOBAL_OPTIONS.some((option) => option === name);
    const isUsed = appliesToAllCommands || used.some((option) => option === name);
    cli.option(name, { ...definition, global: true, hidden: !isUsed, group: GROUP });
  }
  return cli as unknown as Argv<GlobalArgs>;
}
