/** Sends HTTP requests to the replicas of a drill. */

export interface HttpCall extends RequestInit {
  readonly path: string;
}

export interface HttpReply {
  /** Without an answer: `refused` when the request certainly never reached the replica, else `lost`. */
  readonly status: number | 'refused' | 'lost';
  readonly headers?: Headers;
  /** Without an answer: why. */
  readonly body: string;
}

export async function request(address: string, call: HttpCall, timeoutMs: number): Promise<HttpReply> {
  try {
    const response = await fetch(`http://${address}${call.path}`, {
      ...call,
      signal: AbortSignal.timeout(timeoutMs),
    });
    return { status: response.status, headers: response.headers, body: await response.text() };
  } catch (error) {
    const { message, cause } = error as Error;
    const why = cause instanceof Error ? cause.message : message;
    return { status: why.includes('ECONNREFUSED') ? 'refused' : 'lost', body: why };
  }
}

/** Says what went wrong. */
export function errorOf({ status, body }: HttpReply): string {
  return typeof status === 'number' ? `HTTP ${status} ${body.trim()}` : body;
}
