/** GET and POST /v1/log, which ship the log to archivers (log-shipper.ts in @kvd/host), with the store's permissions. */
import { type HttpResponse, type LogQuery, LogShipper, type LogShipperPorts } from '@kvd/host';
import {
  type ErrorResponse,
  LIST_MEMBERS,
  type MembersResponse,
  type Refusal,
  type Request,
  type Response,
  type TokenId,
} from '@kvd/store-protocol';
import type { KvState } from '@kvd/state';
import { yieldToOtherStreams } from '../../../flow-control/stream-scheduler.js';
import { type HttpCall, expectResponse } from '../../call.js';
import { MINIMAL_READ, requireState } from './snapshot-routes.js';

const HEALTH_CHECK_TIMEOUT_MS = 5_000;

interface LogPorts extends Pick<LogShipperPorts, 'source' | 'spool' | 'readers'> {
  /** Null on a witness, which keeps no state. */
  readonly state: Pick<KvState, 'durable'> | null;
  /** Sends a request on behalf of this process. */
  readonly request: (request: Request) => Promise<Response>;
  /** Returns why the token is no longer authorized to read the log, or null if it is. */
  readonly refusalOf: (token: TokenId) => Refusal | null;
}

export class LogStreams {
  readonly #shipper: LogShipper;

  constructor(private readonly ports: LogPorts) {
    this.#shipper = new LogShipper({
      ...ports,
      listMembers: (timeoutMs) =>
        ports.request({ type: 'members', timeoutMs, ...LIST_MEMBERS }) as Promise<
          MembersResponse | ErrorResponse
        >,
      yieldTurn: yieldToOtherStreams,
    });
  }

  /**
   * Streams the log until the client disconnects.
   * @throws KvdError before anything is sent
   */
  async serve(call: HttpCall): Promise<void> {
    const { state, request, refusalOf } = this.ports;
    const query = logQueryOf(call);
    requireState(state);
    // A trivial read, made only because it fails if this replica's state may be corrupt.
    expectResponse(await request({ ...MINIMAL_READ, timeoutMs: HEALTH_CHECK_TIMEOUT_MS }), 'page');
    await this.#shipper.serve(call.response, query, async (timeoutMs) => {
      // By now the token may have been revoked, or the state may no longer be trusted.
      const { type } = await request({ ...MINIMAL_READ, timeoutMs });
      return type === 'page' && refusalOf(call.token) === null;
    });
  }

  acknowledge(call: HttpCall): HttpResponse {
    return this.#shipper.acknowledge(logQueryOf(call));
  }
}

function logQueryOf({ query }: HttpCall): LogQuery {
  return { from: query.integer('from'), reader: query.name('reader') };
}
