/**
 * The context that every kvctl command receives. It holds the parsed global options (--endpoints, --timeout and so on)
 * and the output, decodes keys and values from the command line, and connects to the cluster. In `kvctl shell`, each
 * typed command gets its own context, but reuses the shell's connection if the connection options are the same.
 */
import {
  connect,
  connectLog,
  type ConnectLogOptions,
  type Consistency,
  type KvdClient,
  KvdError,
  type LogClient,
  parseEndpoints,
  type TlsDialler,
  tlsFor,
  type TlsOptions,
} from '@kvd/client';
import { PRINCIPAL_BYTES_MAX, reasonOf } from '@kvd/store-protocol';
import { once } from 'node:events';
import { createConnection } from 'node:net';
import { hostname, userInfo } from 'node:os';
import { describeError, EXIT, type ExitCode, exitCodeOf, usage } from './errors.js';
import { splitAddress } from './http.js';
import { type Encoding, parseBytes, printableAs } from './io/bytes.js';
import { type OutputFormat, Output } from './io/output.js';
import { fetchReplicaReports, type ReplicaReport } from './replicas.js';
import { getToken, loadTokenFrom, mayTokenChange, setInsecure, tokenSource } from './auth/current-token.js';
import { type StopHandler, stoppable } from './stop.js';

/** Global options as yargs parses them. */
export interface GlobalArgs {
  readonly endpoints: string;
  /** Paths of the CA certificate, the client certificate, and its key. */
  readonly tlsCa?: string | undefined;
  readonly tlsCert?: string | undefined;
  readonly tlsKey?: string | undefined;
  readonly insecure?: boolean | undefined;
  readonly output: OutputFormat;
  readonly tokenFile?: string | undefined;
  readonly timeout?: number | undefined;
  readonly consistency?: Consistency | undefined;
  readonly maxStaleness?: number | undefined;
  readonly hex?: boolean | undefined;
  readonly base64?: boolean | undefined;
  readonly principal?: string | undefined;
  readonly reason?: string | undefined;
}

/** What `kvctl shell` shares with the commands that run inside it. */
export interface ShellSession {
  readonly client: KvdClient;
  /** The connection options of `client`, in the form of `Context.clientKey`. */
  readonly clientKey: string;
  /** Aborts when the command should stop. */
  readonly stop: AbortSignal;
}

export const DEFAULT_ENDPOINT = '127.0.0.1:15000';
export const DEFAULT_TIMEOUT_MS = 5_000;
/** How long a command whose token stops working waits for a new one in its --token-file, unless --timeout is given. */
const TOKEN_WAIT_MS = 60_000;
/** If there is no connection after this long, check whether anything is listening. */
const LISTENER_CHECK_DELAY_MS = 100;
/** Matches loopback addresses. */
const LOOPBACK_ADDRESS = /^(127\.|localhost:|\[::1\])/;
/** When the status of all replicas is fetched: how long to wait for the rest after the first one has responded. */
const STRAGGLERS_MS = 1_000;

/** The options that select a key range: --prefix, --from and --to. */
const BOUNDS = ['prefix', 'from', 'to'] as const;
type Bound = (typeof BOUNDS)[number];

/** Nothing listens at any of the endpoints. */
class NoListenerError extends KvdError {}

export class Context {
  readonly out: Output;
  readonly timeoutMs: number;
  /** False when timeoutMs is the default. */
  readonly hasExplicitTimeout: boolean;
  readonly consistency: Consistency;
  readonly encoding: Encoding;
  /** The author name (--principal) that the history records with each write. If empty, no author is recorded. */
  readonly principal: string;
  /** Options to pass to every write: the --reason to record in the history, if one was given. */
  readonly changeOptions: { readonly reason?: string };
  /** Null until a command uses the endpoints. */
  private parsedEndpoints: readonly string[] | null = null;

  /** @throws CliError usage if options conflict */
  constructor(
    readonly args: GlobalArgs,
    private readonly shell?: ShellSession,
    out = new Output(args.output),
  ) {
    if (args.hex && args.base64) throw usage('--hex and --base64 are mutually exclusive');
    if (args.maxStaleness !== undefined && args.consistency === 'linearizable')
      throw usage(
        '--max-staleness applies to stale reads, and cannot be combined with --consistency linearizable',
      );
    if (args.tokenFile !== undefined) loadTokenFrom(args.tokenFile);
    setInsecure(args.insecure === true);
    this.out = out;
    this.timeoutMs = args.timeout ?? DEFAULT_TIMEOUT_MS;
    this.hasExplicitTimeout = args.timeout !== undefined;
    this.consistency = args.consistency ?? (args.maxStaleness === undefined ? 'linearizable' : 'stale');
    this.encoding = args.hex ? 'hex' : args.base64 ? 'base64' : 'text';
    this.principal = args.principal ?? defaultPrincipal();
    this.changeOptions = args.reason === undefined ? {} : { reason: args.reason };
  }

  /**
   * HOST:PORT of each endpoint. Parsed lazily, because not every command contacts a cluster.
   * @throws CliError usage
   */
  get endpoints(): readonly string[] {
    try {
      this.parsedEndpoints ??= parseEndpoints(this.args.endpoints);
      return this.parsedEndpoints;
    } catch (error) {
      throw error instanceof KvdError ? usage(`--${error.message}`) : error;
    }
  }

  /** False if the user has named the endpoints, or if the command needs none. */
  get usesDefaultEndpoint(): boolean {
    return this.parsedEndpoints !== null && this.args.endpoints === DEFAULT_ENDPOINT;
  }

  /**
   * The TLS settings for HTTP requests to the replicas, or null for plaintext.
   * @throws CliError usage if a certificate or key is unusable
   */
  get tls(): TlsDialler | null {
    const { endpoints } = this.args;
    try {
      return tlsFor({ endpoints, ...this.tlsOptions });
    } catch (error) {
      throw error instanceof KvdError ? usage(asFlag(error.message)) : error;
    }
  }

  private get tlsOptions(): { readonly tls?: TlsOptions } {
    // An empty path, as from an empty environment variable, counts as not set.
    const { tlsCa: ca, tlsCert: cert, tlsKey: key } = this.args;
    if (!ca && !cert && !key) return {};
    return { tls: { ...(ca && { ca }), ...(cert && { cert }), ...(key && { key }) } };
  }

  /** The message for when nothing listens at the endpoints, with a hint. */
  get noListenerMessage(): string {
    const { endpoints } = this;
    const selectionHint =
      this.args.endpoints === DEFAULT_ENDPOINT
        ? '; use --endpoints to select another one'
        : '; use --dir to select one';
    const startHint = endpoints.every((address) => LOOPBACK_ADDRESS.test(address))
      ? `: kvctl cluster up starts a cluster on this machine${selectionHint}`
      : '';
    return `no kvd is running at ${endpoints.join(', ')}${startHint}`;
  }

  /**
   * Fails fast if nothing listens at the endpoints. With an explicit --timeout, kvctl instead waits that long for a
   * replica.
   * @throws KvdError KVD_UNAVAILABLE
   */
  async failIfNoListener(): Promise<void> {
    if (!this.hasExplicitTimeout && (await Promise.all(this.endpoints.map(isRefused))).every(Boolean))
      throw new NoListenerError('KVD_UNAVAILABLE', this.noListenerMessage, 'not-done');
  }

  /** How long fetchReplicaReports() waits for unresponsive replicas. An explicit --timeout applies in full. */
  get stragglersMs(): number {
    return this.hasExplicitTimeout ? this.timeoutMs : STRAGGLERS_MS;
  }

  /** --consistency and --max-staleness as query parameters, for the commands that read over HTTP. */
  get consistencyQuery(): string {
    const { maxStaleness } = this.args;
    return maxStaleness === undefined
      ? `consistency=${this.consistency}`
      : `max_staleness_ms=${maxStaleness}`;
  }

  /** The status of every replica. */
  replicas(): Promise<ReplicaReport[]> {
    return fetchReplicaReports(this.endpoints, this.timeoutMs, this.stragglersMs, this.tls);
  }

  /**
   * Decodes an argument, as typed by the user, according to --hex or --base64. An omitted argument is empty.
   * @throws CliError usage
   */
  bytes(typed = ''): Uint8Array {
    return parseBytes(typed, this.encoding);
  }

  /** Decodes a key. @throws CliError usage; KvdError KVD_BAD_REQUEST for an empty key, as a replica does */
  key(typed: string): Uint8Array {
    const bytes = this.bytes(typed);
    if (bytes.length === 0) throw new KvdError('KVD_BAD_REQUEST', 'a key has at least one byte');
    return bytes;
  }

  /** Decodes --prefix, --from and --to. Options that were not given are left out of the result. */
  range(typed: Readonly<Record<Bound, string | undefined>>): Partial<Record<Bound, Uint8Array>> {
    return Object.fromEntries(
      BOUNDS.filter((name) => typed[name] !== undefined).map((name) => [name, this.bytes(typed[name])]),
    );
  }

  /** Formats a key or a value for a terminal. */
  display(bytes: Uint8Array): string {
    return printableAs(this.encoding, bytes);
  }

  get isShell(): boolean {
    return this.shell !== undefined;
  }

  /** In `kvctl shell`, aborts when the user interrupts the command with Ctrl-C. Undefined outside the shell. */
  get stop(): AbortSignal | undefined {
    return this.shell?.stop;
  }

  /** All connection options as one string. Two contexts can share a client if their strings are equal. */
  get clientKey(): string {
    const { timeoutMs, consistencyQuery, principal, tlsOptions } = this;
    return JSON.stringify([
      this.args.endpoints,
      timeoutMs,
      consistencyQuery,
      principal,
      tlsOptions,
      getToken(),
      this.args.insecure,
    ]);
  }

  connect(): Promise<KvdClient> {
    const { consistency, principal } = this;
    return this.connectWith((options) =>
      connect({
        ...options,
        principal,
        token: tokenSource(),
        insecure: this.args.insecure === true,
        tokenWaitMs: mayTokenChange() ? (this.args.timeout ?? TOKEN_WAIT_MS) : 0,
        consistency,
        ...defined({ maxStalenessMs: this.args.maxStaleness }),
      }),
    );
  }

  connectLog(): Promise<LogClient> {
    return this.connectWith(connectLog);
  }

  private async connectWith<Client>(open: (options: ConnectLogOptions) => Promise<Client>): Promise<Client> {
    const { tls, timeoutMs } = this;
    // Use the getters `endpoints` and `tls`, because their validation errors name the command-line flag.
    const target = { endpoints: this.endpoints, ...(tls !== null && { tls: this.tlsOptions.tls ?? {} }) };
    // The client would keep retrying a refused connection. If it has not connected after a short delay, check whether
    // anything listens at the endpoints, and abort the attempt if nothing does.
    const noListener = new AbortController();
    const checkListener = (): void =>
      void this.failIfNoListener().catch((error: unknown) => noListener.abort(error));
    const timer = setTimeout(checkListener, LISTENER_CHECK_DELAY_MS);
    try {
      return await open({
        ...target,
        name: `kvctl-${process.pid}`,
        timeoutMs,
        ...defined({ connectTimeoutMs: this.args.timeout }),
        signal: noListener.signal,
      });
    } catch (error) {
      // The client's message recommends its `failFast` option. Remove that advice, which is of no use to a kvctl user.
      if (error instanceof KvdError) error.message = error.message.replace(/; [^;]*failFast.*/, '');
      throw noListener.signal.aborted ? noListener.signal.reason : error;
    } finally {
      clearTimeout(timer);
    }
  }

  /**
   * Runs `work` with a client and closes it afterwards. In the shell it uses the shell's client when their
   * options are equal.
   */
  async withClient<T>(work: (client: KvdClient) => Promise<T>): Promise<T> {
    if (this.shell?.clientKey === this.clientKey) return work(this.shell.client);
    const client = await this.connect();
    try {
      return await work(client);
    } finally {
      await client.close();
    }
  }

  /** Like withClient(), for long-running work such as a watch. `stop` reports Ctrl-C and other termination signals. */
  untilStopped(work: (client: KvdClient, stop: StopHandler) => Promise<ExitCode>): Promise<ExitCode> {
    return stoppable(this.stop, (stop) => this.withClient((client) => work(client, stop)));
  }
}

/** Rewrites an option name of connect() as the flag: 'tls.ca: …' refers to --tls-ca. */
function asFlag(message: string): string {
  return `--${message.replace(/^tls\./, 'tls-')}`;
}

/** Adds a hint to the error if nothing listens at the default address, or if a token is missing. */
export async function withHint(error: unknown, context: Context): Promise<unknown> {
  if (!(error instanceof Error) || error instanceof NoListenerError) return error;
  if (error instanceof KvdError && reasonOf(error) === 'token-required')
    error.message = `${error.message}; pass one with --token-file or KVCTL_TOKEN`;
  const isUnavailable = exitCodeOf(error) === EXIT.unavailable;
  if (isUnavailable && context.usesDefaultEndpoint && (await isRefused(DEFAULT_ENDPOINT)))
    error.message = `${error.message}; ${context.noListenerMessage}`;
  return error;
}

/** USER@HOST, truncated to the maximum length. */
function defaultPrincipal(): string {
  const bytes = Buffer.from(`${userName()}@${hostname()}`).subarray(0, PRINCIPAL_BYTES_MAX);
  // Drop a character that the truncation split.
  return bytes.toString('utf8').replace(/\uFFFD+$/, '');
}

function userName(): string {
  try {
    return userInfo().username;
  } catch {
    // In a container the user id may have no name.
    return String(process.getuid?.() ?? 'unknown');
  }
}

/** How long isRefused() waits for a TCP connection. */
const LISTENER_CHECK_TIMEOUT_MS = 1_000;

/** True if the address refuses connections. A slow or unresponsive address may still have a replica. */
async function isRefused(address: string): Promise<boolean> {
  const socket = createConnection(splitAddress(address));
  try {
    await once(socket, 'connect', { signal: AbortSignal.timeout(LISTENER_CHECK_TIMEOUT_MS) });
    return false;
  } catch (error) {
    return describeError(error).code === 'ECONNREFUSED';
  } finally {
    socket.destroy();
  }
}

/** Omits undefined fields, as the client's option types require. */
export function defined<T extends object>(fields: T): { [K in keyof T]?: Exclude<T[K], undefined> } {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined)) as object;
}
