/**
 * The requests that simulated clients send when the player makes a put or get move, and the texts that narrate them.
 *
 * The playground is a web page on which a player controls a simulated cluster. Clients use a single key, whose value is
 * a color.
 */

export interface ClientRequest {
  /** The replica that received the request. */
  readonly replica: number;
  readonly verb: 'put' | 'get';
  /** The value of a put. Empty for a get. */
  readonly value: string;
  readonly result:
    | { readonly type: 'pending' | 'unknown' | 'acknowledged' }
    /** `value` is null if the key does not exist. */
    | { readonly type: 'read'; readonly value: string | null };
}

/** Completes the phrase "A client asks …". */
export function describeRequest({ replica, verb, value }: ClientRequest): string {
  return `replica ${replica} ${verb === 'get' ? 'for the color' : `to store ${value}`}`;
}

/** Describes a request and its result in a sentence. */
export function describeClient(request: ClientRequest): string {
  const client = `The client that asked ${describeRequest(request)}`;
  const { result } = request;
  switch (result.type) {
    case 'pending':
      return `${client} is waiting for a response.`;
    case 'unknown':
      return `${client} receives an error: the outcome is unknown.`;
    case 'acknowledged':
      return `${client} receives an acknowledgment.`;
    case 'read':
      return `${client} reads ${result.value ?? 'no value'}.`;
  }
}
