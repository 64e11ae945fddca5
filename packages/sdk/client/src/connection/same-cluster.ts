/**
 * Detects that a client's endpoints belong to different clusters: the list is wrong, or a replica that lost its disk has
 * bootstrapped a new cluster at the address of a member. Which of the two the client reaches first is chance, so it may
 * use neither.
 *
 * Only the endpoints that are not members of the active replica's cluster are asked; usually there are none. Each is
 * asked until it has named its cluster, however late that is.
 */
import { KvdError, type Welcome } from '@kvd/store-protocol';
import { clearTimeout, setTimeout } from '@kvd/socket';
import type { Connector } from './connector.js';
import { isPermanentRejection } from './first-connection.js';
import type { ReplicaLink } from './replica-link.js';

/** How long start() waits for the other endpoints, so that an unresponsive one does not delay the application. */
const START_TIMEOUT_MS = 300;
const BACK_OFF_MS_MIN = 250;
const BACK_OFF_MS_MAX = 5_000;

export class SameClusterCheck {
  /** The latest welcome from each address, beginning with the client's first replica. */
  private readonly answers = new Map<string, Welcome>();
  private readonly links = new Set<ReplicaLink>();
  private readonly timers = new Set<NodeJS.Timeout>();
  private token = '';
  private mismatch: KvdError | null = null;
  private hasStarted = false;
  private closed = false;

  /** `onLateMismatch` is called at most once, for a mismatch that is found after start() has resolved. */
  constructor(
    private readonly connector: Pick<Connector, 'current' | 'options' | 'openForHandshake'>,
    private readonly onLateMismatch: (error: KvdError) => void,
  ) {}

  /**
   * Call it after the first handshake. Resolves when all endpoints have been asked once, or after a short time.
   * @throws KvdError KVD_WRONG_CLUSTER
   */
  async start(): Promise<void> {
    const first = this.connector.current?.address;
    const others = this.connector.options.endpoints.filter((endpoint) => endpoint !== first);
    const { promise: timeout, resolve: onTimeout } = Promise.withResolvers<void>();
    const timer = setTimeout(onTimeout, START_TIMEOUT_MS);
    await Promise.race([
      Promise.all(others.map((endpoint) => this.check(endpoint, BACK_OFF_MS_MIN))),
      timeout,
    ]);
    clearTimeout(timer);
    if (this.mismatch !== null) throw this.mismatch;
    this.hasStarted = true;
  }

  /** Resolves when no socket is left. */
  async close(): Promise<void> {
    this.closed = true;
    for (const timer of this.timers) clearTimeout(timer);
    await Promise.all([...this.links].map((link) => link.close()));
  }

  /** Asks the endpoint once, and schedules another attempt if the question remains open. */
  private async check(endpoint: string, backOffMs: number): Promise<void> {
    const active = this.readActiveLink();
    const isMember = active?.clusterId !== '' && active?.members.some(({ address }) => address === endpoint);
    if (this.closed || isMember) return;
    const answer = await this.ask(endpoint);
    if (this.closed || this.isSettledBy(endpoint, answer)) return;
    const timer = setTimeout(() => {
      this.timers.delete(timer);
      void this.check(endpoint, Math.min(BACK_OFF_MS_MAX, 2 * backOffMs));
    }, backOffMs).unref();
    this.timers.add(timer);
  }

  /** Records and returns the active replica's welcome. Its cluster may have been founded since the last attempt. */
  private readActiveLink(): Welcome | null {
    const { current } = this.connector;
    if (!current?.welcome) return null;
    this.token = current.token;
    this.answers.set(current.address, current.welcome);
    return current.welcome;
  }

  /** Compares the answer with the earlier ones, and returns whether the endpoint need not be asked again. */
  private isSettledBy(endpoint: string, answer: Welcome | KvdError): boolean {
    if (this.mismatch !== null) return true;
    // An endpoint that rejects this client cannot serve it by chance either.
    if (answer instanceof KvdError) return isPermanentRejection(answer.code);
    this.answers.delete(endpoint);
    this.readActiveLink();
    const earlier = [...this.answers];
    this.answers.set(endpoint, answer);
    const [other] = earlier.find(([, welcome]) => areOfDifferentClusters(answer, welcome)) ?? [];
    if (other === undefined)
      return answer.clusterId !== '' && earlier.some(([, { clusterId }]) => clusterId !== '');
    this.mismatch = new KvdError(
      'KVD_WRONG_CLUSTER',
      `${endpoint}: belongs to a different cluster than ${other}; specify the endpoints of only one cluster`,
      'not-done',
    );
    if (this.hasStarted) this.onLateMismatch(this.mismatch);
    return true;
  }

  /** Resolves with the endpoint's welcome message, or with the reason why none has arrived. */
  private ask(endpoint: string): Promise<Welcome | KvdError> {
    return new Promise((resolve) => {
      const link = this.connector.openForHandshake(endpoint, this.token, (answer) => {
        void link.close().then(() => this.links.delete(link));
        resolve(answer);
      });
      this.links.add(link);
    });
  }
}

/** A replica without a cluster id lists the members with which it is about to form a cluster. */
function areOfDifferentClusters(a: Welcome, b: Welcome): boolean {
  if (a.clusterId !== '' && b.clusterId !== '') return a.clusterId !== b.clusterId;
  if (a.members.length === 0 || b.members.length === 0) return false;
  return !a.members.some(({ address }) => b.members.some((member) => member.address === address));
}
