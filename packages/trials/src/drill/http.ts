/** Sends HTTP requests to the replicas of a drill. */

export interface HttpCall {
  readonly method: 'GET' | 'PUT' | 'POST' | 'DELETE';
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
}

export interface HttpReply {
  readonly status: number;
  readonly headers: Headers;
  readonly body: string;
}

/** There was no answer. */
export class NoReply extends Error {
  constructor(
    message: string,
    /** False when the request certainly never reached the replica. */
    readonly sent: boolean,
  ) {
    super(message);
  }
}

/** @throws NoReply */
export async function request(
  address: string,
  { path, ...call }: HttpCall,
  timeoutMs: number,
): Promise<HttpReply> {
  try {
    const response = await fetch(`http://${address}${path}`, {
      ...call,
      signal: AbortSignal.timeout(timeoutMs),
    });
    return { status: response.status, headers: response.headers, body: await response.text() };
  } catch (error) {
    const { message, cause } = error as Error;
    const why = cause instanceof Error ? cause.message : message;
    throw new NoReply(why, !why.includes('ECONNREFUSED'));
  }
}

export function parseObject(json: string): Readonly<Record<string, unknown>> {
  return JSON.parse(json) as Record<string, unknown>;
}
