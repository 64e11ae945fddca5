/** Passes this service's requests to the log, which brings them to the leader, and reads its slots. */
import { type LogHandle, PendingRequest, type ResponseSink, STOPPING_REFUSAL } from '@kvd/log-core';
import type { Slot, SlotEntry } from '@kvd/paxos';
import { encodeAs, errorResponse, PAGE_BYTES_MAX, release } from '@kvd/protocol';
import { asPromise } from '@kvd/storage';
import { type Entry, entryCodec, type Request, type Response } from './wire.js';

/** The timeout of one request. A call that waits for longer sends another. */
export const REQUEST_TIMEOUT_MS = 5_000;

const NO_BYTES = new Uint8Array(0);

export class MachineRequest extends PendingRequest<Request, Response> {
  /** True for the library's own entries, which are not held back like commands during a change of version. */
  changesSettings = false;

  /** The log keeps an answered request for some ticks. Its bytes would then be freed only by a full garbage collection. */
  override onFinished(): void {
    if (this.request.type !== 'mutate') return;
    release(this.request.command);
    (this.request as { command: Uint8Array }).command = NO_BYTES;
  }

  /** Every entry has an effect at most once. */
  protected isDeduplicated(): boolean {
    return true;
  }
}

/** Sends a request of this replica. `done` may be called synchronously. The caller then runs the main loop. */
export function sendRequest(
  { loop, requests }: LogHandle,
  request: Request,
  done: (response: Response) => void,
): void {
  if (loop.phase !== 'running') return done(errorResponse(STOPPING_REFUSAL.code, STOPPING_REFUSAL.message));
  const sink: ResponseSink<Response> = { reply: (_id, response) => done(response) };
  requests.add(new MachineRequest(sink, 0, request, false, requests.outstanding));
}

/** The same for asynchronous code, which runs outside the main loop. */
export function askLeader(log: LogHandle, request: Request): Promise<Response> {
  log.loop.drainAtEndOfTurn();
  return new Promise((resolve) => sendRequest(log, request, resolve));
}

/** Has this replica propose an entry. It is neither forwarded nor repeated. `done` follows, whatever became of it. */
export function proposeHere(
  { requests }: LogHandle,
  entry: Entry,
  done: (hasTakenEffect: boolean) => void,
): void {
  const reply = (_id: number, response: Response): void =>
    done(response.type === 'result' && response.result);
  const command = encodeAs(entryCodec, entry);
  const proposal = { type: 'mutate', timeoutMs: REQUEST_TIMEOUT_MS, command } as const;
  const request = new MachineRequest({ reply }, 0, proposal, true, requests.outstanding);
  request.changesSettings = !('commands' in entry);
  requests.add(request);
}

/** One page of the slots from `first` through `last`. */
export const readSlots = (
  log: Pick<LogHandle['slots'], 'read'>,
  first: Slot,
  last: Slot,
): Promise<SlotEntry[]> => asPromise((done) => log.read(first, last, PAGE_BYTES_MAX, done));

/** True if the replica knows a leader, and would soon apply a slot that is chosen now. */
export function isCaughtUp({ leadership, serving, trust }: LogHandle): boolean {
  return (
    leadership.leader !== 0 &&
    trust.isConfirmed &&
    serving.readRefusal === null &&
    !serving.isFarBehind &&
    !serving.isStateBehindLog
  );
}
