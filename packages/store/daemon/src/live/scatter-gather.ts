/**
 * Scatter-gather: sends a query to all other replicas, and waits briefly for their responses. It also answers their
 * queries. Used to collect diagnostics for GET /v1/hour and GET /v1/slots. The messages are JSON, and are sent with
 * `sendToHost`: a best-effort message to another replica's process, outside of Paxos.
 */
import type { ReplicaApi } from '@kvd/store-service';
import type { Clock } from '@kvd/host';

/** The message topics under which requests and responses are sent. */
interface Topics {
  readonly request: string;
  readonly response: string;
}

interface PendingQuery<Response> {
  /** The ids of the replicas that have not responded yet. */
  readonly missing: Set<number>;
  readonly responses: Map<number, Response>;
  readonly finish: () => void;
}

const TIMEOUT_MS = 1_000;

export class ScatterGather<Request extends object, Response extends object> {
  readonly #replica: Pick<ReplicaApi, 'status' | 'sendToHost'>;
  readonly #clock: Clock;
  readonly #topics: Topics;
  readonly #respond: (request: Request) => Response;
  readonly #pending = new Map<number, PendingQuery<Response>>();
  #lastQueryId = 0;

  /** @param response computes this replica's response to another replica's query */
  constructor(
    replica: Pick<ReplicaApi, 'status' | 'sendToHost'>,
    clock: Clock,
    topics: Topics,
    response: (request: Request) => Response,
  ) {
    this.#replica = replica;
    this.#clock = clock;
    this.#topics = topics;
    this.#respond = response;
  }

  /** Returns the responses by member. Members that do not respond in time are omitted. */
  query(request: Request): Promise<ReadonlyMap<number, Response>> {
    this.#lastQueryId += 1;
    const id = this.#lastQueryId;
    const body = Buffer.from(JSON.stringify({ ...request, id }));
    const { id: self, members } = this.#replica.status();
    // Sends the query. sendToHost() returns false if it could not send, and such members are not waited for.
    const recipients = members.filter(
      (member) => member.id !== self && this.#replica.sendToHost(member.id, this.#topics.request, body),
    );
    const responses = new Map<number, Response>();
    if (recipients.length === 0) return Promise.resolve(responses);
    return new Promise((resolve) => {
      const finish = (): void => {
        timer.cancel();
        this.#pending.delete(id);
        resolve(responses);
      };
      const timer = this.#clock.after(TIMEOUT_MS, finish);
      this.#pending.set(id, { missing: new Set(recipients.map((member) => member.id)), responses, finish });
    });
  }

  /** Handles a message from the daemon of another replica. */
  onHostMessage(from: number, topic: string, body: Uint8Array): void {
    if (topic === this.#topics.request) {
      const request = JSON.parse(Buffer.from(body).toString()) as Request & { readonly id: number };
      const response = { ...this.#respond(request), id: request.id };
      this.#replica.sendToHost(from, this.#topics.response, Buffer.from(JSON.stringify(response)));
    } else if (topic === this.#topics.response) {
      const response = JSON.parse(Buffer.from(body).toString()) as Response & { readonly id: number };
      const pending = this.#pending.get(response.id);
      // Ignore a response that is late, repeated, or from a replica that was not asked.
      if (pending?.missing.delete(from) !== true) return;
      pending.responses.set(from, response);
      if (pending.missing.size === 0) pending.finish();
    }
  }
}
