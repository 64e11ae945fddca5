/** Answers requests of the machine's owner for a new admin token (tokens.ts in @kvd/protocol). */
import {
  encodeCommand,
  NO_ORIGIN,
  OWNER_REQUEST_FILE,
  type OwnerAnswer,
  type OwnerRequest,
  type Response,
} from '@kvd/protocol';
import type { Trace } from '@kvd/replica';
import { readFile, writeFile } from 'node:fs/promises';
import path from 'node:path';
import * as v from 'valibot';
import type { Requester } from '../requests/requester.js';

const LOOK_MS = 1_000;
const TIMEOUT_MS = 5_000;
const REQUEST: v.GenericSchema<OwnerRequest> = v.object({
  id: v.pipe(v.string(), v.regex(/^[0-9a-f]{32}$/)),
});

export class OwnerRequests {
  readonly #file: string;
  readonly #requester: Pick<Requester, 'request'>;
  readonly #trace: Trace;
  readonly #timer: NodeJS.Timeout;
  #isBusy = false;

  /** The requester has the rights of the replica itself. */
  constructor(dataDirectory: string, requester: Pick<Requester, 'request'>, trace: Trace) {
    this.#file = path.join(dataDirectory, OWNER_REQUEST_FILE);
    this.#requester = requester;
    this.#trace = trace;
    this.#timer = setInterval(() => void this.#look(), LOOK_MS);
    this.#timer.unref();
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  async #look(): Promise<void> {
    if (this.#isBusy) return;
    this.#isBusy = true;
    try {
      const parsed = v.safeParse(REQUEST, JSON.parse(await readFile(this.#file, 'utf8')));
      if (parsed.success) await this.#answer(parsed.output);
    } catch {
      // There is no request, or kvctl is writing it.
    }
    this.#isBusy = false;
  }

  async #answer(request: OwnerRequest): Promise<void> {
    const refused = await this.#carryOut(request);
    if (refused === null) return;
    this.#trace.event('warn', 'admin-token-recovered', { refused });
    const answer: OwnerAnswer = { refused };
    await writeFile(this.#file, JSON.stringify(answer));
  }

  /** Returns why this is refused, or an empty text. Null: there is no answer yet, and it is tried again. */
  async #carryOut({ id }: OwnerRequest): Promise<string | null> {
    const ask = { type: 'auth', timeoutMs: TIMEOUT_MS, consistency: 'linearizable', list: false } as const;
    const now = await this.#requester.request(ask);
    if (now.type !== 'auth') return refusalIn(now);
    if (!now.report.enabled) return 'rights are off, so nobody needs a token';
    const enable = { type: 'auth-enable', origin: NO_ORIGIN, name: 'admin', token: id } as const;
    // The Idempotency-Key makes sure that it is done once, however often it is tried.
    const idempotencyKey = Buffer.from(`recover ${id}`);
    const command = encodeCommand({ type: 'keyed', idempotencyKey, command: encodeCommand(enable) });
    return refusalIn(await this.#requester.request({ type: 'mutate', timeoutMs: TIMEOUT_MS, command }));
  }
}

/** Null: nobody answered. */
function refusalIn(response: Response): string | null {
  if (response.type === 'error') return response.code === 'KVD_LEVEL_TOO_LOW' ? response.message : null;
  return response.type === 'result' && response.result.type === 'error' ? response.result.message : '';
}
