/**
 * Reads page by page, for `entries()`, `events()` and `snapshot()` of a client. A request for entries or events names its first index, so the reader can
 * continue at any replica. It stays at one for as long as that serves it, and otherwise tries each member in turn.
 */
import { type Capability, type ErrorCode, KvdError } from '@kvd/protocol';
import { type ClientRequest, type ClientResponse, errorInResponse } from '@kvd/protocol/machine';
import { sleep } from '@kvd/socket';
import { onAbort } from '../abort.js';
import { retryDelayMs } from '../core/log-call.js';
import type { LogClientDriver } from './log-client-driver.js';
import type { LogLink } from './log-link.js';

const HANDSHAKE_POLL_MS = 5;
/** These say that one replica lacks a command, its outcome or a capability. Another may have it. */
const LACKING: ReadonlySet<ErrorCode> = new Set([
  'KVD_COMPACTED',
  'KVD_STORAGE',
  'KVD_OUTCOME_UNKNOWN',
  'KVD_LEVEL_TOO_LOW',
]);
/** These say that one replica cannot serve now. Any other error ends the reader. */
const TEMPORARY: ReadonlySet<ErrorCode> = new Set([
  'KVD_UNAVAILABLE',
  'KVD_OVERLOADED',
  'KVD_STATE_DIVERGED',
]);

/** The response to each request for a page, and what a replica must support to know the request. */
const KINDS = {
  'read-entries': { response: 'entries', capability: null },
  'read-events': { response: 'events', capability: 'events' },
  'read-snapshot': { response: 'chunks', capability: 'client-snapshots' },
} as const satisfies Record<string, { response: ClientResponse['type']; capability: Capability | null }>;

type Kind = keyof typeof KINDS;
export type Page<Type extends Kind> = Extract<ClientResponse, { type: (typeof KINDS)[Type]['response'] }>;

export class PageReader<Type extends Kind> {
  /** The link that has served the last page, or is being tried. */
  private link: LogLink | null = null;
  private isClosed = false;

  /** @param timeoutMs how long it may go without a page. A replica with a quorum sends one each second, even an empty one */
  constructor(
    private readonly driver: LogClientDriver,
    private readonly request: ClientRequest<Kind> & { readonly type: Type },
    private readonly timeoutMs: number,
    private readonly signal: AbortSignal | undefined,
  ) {}

  /** @throws KvdError */
  nextPage(from: number): Promise<Page<Type>> {
    return this.driver.whileConnecting(() => this.findPage(from));
  }

  /** Asks only the replica that has sent the last page. @throws KvdError */
  async nextPageOfSameReplica(from: number): Promise<Page<Type>> {
    this.checkOpen();
    const answer = await this.driver.whileConnecting(() => this.ask(this.link as LogLink, from));
    if (answer instanceof KvdError) throw answer;
    return answer;
  }

  close(): void {
    this.isClosed = true;
    this.moveTo(null);
  }

  private async findPage(from: number): Promise<Page<Type>> {
    const { driver } = this;
    const startMs = driver.now();
    /** By replica id. */
    const lacking = new Map<number, KvdError>();
    let reason = '';
    for (let round = 0; ; round += 1) {
      const tried = new Set(lacking.keys());
      for (const link of this.linksToTry(tried)) {
        const answer = await this.ask(link, from);
        if (!(answer instanceof KvdError)) return answer;
        this.moveTo(null);
        const id = link.welcome?.replicaId ?? 0;
        tried.add(id);
        if (LACKING.has(answer.code)) lacking.set(id, answer);
        else if (!TEMPORARY.has(answer.code)) throw answer;
        else {
          reason = answer.message;
          driver.connector.failOverIfUnavailable(link, answer.code, false);
        }
      }
      const waitedMs = driver.now() - startMs;
      // The error that skips the fewest commands comes first.
      const [lack] = [...lacking.values()].sort(
        (a, b) => (a.nextIndex ?? 2 ** 53) - (b.nextIndex ?? 2 ** 53),
      );
      const { members } = this;
      const haveAllAnswered = members.length > 0 && members.every(({ id }) => lacking.has(id));
      if (lack !== undefined && haveAllAnswered) throw lack;
      if (lack !== undefined && waitedMs >= Math.min(this.timeoutMs, driver.settings.timeoutMs))
        throw Object.assign(lack, { message: `${lack.message} (not every member could be asked)` });
      if (waitedMs >= this.timeoutMs)
        throw new KvdError(
          'KVD_UNAVAILABLE',
          `no replica with a quorum has answered for ${this.timeoutMs} ms: ${reason || driver.connector.whyNotConnected}`,
        );
      await sleep(retryDelayMs(round, driver.random()));
    }
  }

  /** The members that have a machine. */
  private get members(): readonly { readonly id: number; readonly address: string }[] {
    return this.driver.connector.endpointList.members.filter(({ role }) => role !== 'witness');
  }

  /** One round: the reader's own link, the client's active one, whatever else answers at that address, and then each member. */
  private *linksToTry(tried: Set<number>): Generator<LogLink> {
    const { connector } = this.driver;
    const isUntried = (link: LogLink | null): link is LogLink =>
      link?.isLost === false && link.welcome !== null && !tried.has(link.welcome.replicaId);
    this.checkOpen();
    if (isUntried(this.link)) yield this.link;
    if (isUntried(connector.current)) yield connector.current;
    const untried = this.members.filter(({ id }) => !tried.has(id));
    const another =
      untried.length > 0 && connector.current && connector.redial(connector.current, 'requested');
    if (another) yield another;
    for (const { id, address } of untried) {
      if (isUntried(connector.current)) yield connector.current;
      const link = tried.has(id) ? null : connector.linkTo(address);
      if (link !== null) yield link;
    }
  }

  private async ask(link: LogLink, from: number): Promise<Page<Type> | KvdError> {
    const { driver, signal } = this;
    this.moveTo(link);
    while (link.welcome === null && !link.isLost) {
      await sleep(HANDSHAKE_POLL_MS);
      this.checkOpen();
    }
    const { response: expected, capability } = KINDS[this.request.type];
    if (capability !== null && !link.isLost && !link.supports(capability))
      return new KvdError('KVD_LEVEL_TOO_LOW', `${link.address} runs a release before 0.12.0: upgrade it`);
    const { promise, resolve } = Promise.withResolvers<ClientResponse | null>();
    if (link.isLost) resolve(null);
    else
      link.request(
        { ...this.request, from },
        { onResponse: (response) => (resolve(response), true), onLost: () => resolve(null) },
        driver.now(),
      );
    const stopWatching = signal && onAbort(signal, () => resolve(null));
    const response = await promise;
    stopWatching?.();
    this.checkOpen();
    if (response?.type === 'error') return errorInResponse(response);
    if (response?.type !== expected)
      return new KvdError('KVD_UNAVAILABLE', `the connection to ${link.address} has ended`);
    driver.onProgress(link, driver.now());
    return response as Page<Type>;
  }

  private moveTo(link: LogLink | null): void {
    const { link: former, driver } = this;
    if (link === former) return;
    this.link = link;
    if (link !== null) link.readers += 1;
    if (former === null) return;
    former.readers -= 1;
    const request = { type: 'close-reader', reader: this.request.reader } as const;
    if (former.welcome !== null && !former.isLost)
      former.request(request, { onResponse: () => true, onLost: () => undefined }, driver.now());
  }

  private checkOpen(): void {
    this.driver.checkOpen(this.signal);
    if (this.isClosed) throw new KvdError('KVD_CLOSED', 'the reader was closed');
  }
}
