/** Sends HTTP requests to the replicas of a drill. */

export interface HttpCall extends RequestInit {
  readonly path: string;
}

export interface HttpReply {
  /** If there was no response: `refused` if the request definitely never reached the replica, otherwise `lost`. */
  readonly status: number | 'refused' | 'lost';
  readonly headers?: Headers;
  /** The response body, or the reason if there was no response. */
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
    const reason = cause instanceof Error ? cause.message : message;
    return { status: reason.includes('ECONNREFUSED') ? 'refused' : 'lost', body: reason };
  }
}

/** Describes a failed request. */
export function errorOf({ status, body }: HttpReply): string {
  return typeof status === 'number' ? `HTTP ${status} ${body.trim()}` : body;
}
