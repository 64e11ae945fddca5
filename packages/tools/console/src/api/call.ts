/**
 * The HTTP client of the console, kvd's web UI. Every request goes to the current endpoint, which is one replica, and
 * carries the auth token of this browser tab. state/cluster.ts monitors the endpoint and switches to another replica.
 * The exported settings are Preact signals (`state()`), so views render again when they change.
 */
import { signal as state } from '@preact/signals';
import { persistedSignal } from '../ui/persisted-signal.js';
import { bytesOf } from './bytes.js';

/** The auth token, or an empty string. `true` stores it for this tab only, so it is gone when the tab is closed. */
export const token = persistedSignal('kvd-token', true);
/**
 * The author name that the change history records for changes made in the console. If authentication is enabled, the
 * history records the token's name instead.
 */
export const author = persistedSignal('kvd-author');

/** The URL of the replica that receives this page's requests. Empty means the replica that served the page. */
export const endpointUrl = state('');
/** True while the current endpoint cannot reach a quorum. It can then only serve its local, possibly stale, state. */
export const hasNoQuorum = state(false);

/**
 * Whether requests may be sent to the current endpoint. `open`: yes. `silent`: the endpoint does not respond, and
 * whatever responds next may be a different cluster. `foreign`: a different cluster responds. In the last two cases the
 * page requests only the status, without the token.
 */
export const reachability = state<'open' | 'silent' | 'foreign'>('open');

/** Aborted when the page switches to another replica. Otherwise views would keep waiting for a paused one. */
let endpointAbort = new AbortController();

/** @param url the URL of the replica that receives all further requests */
export function switchEndpoint(url: string): void {
  const previous = endpointAbort;
  endpointAbort = new AbortController();
  endpointUrl.value = url;
  reachability.value = 'open';
  previous.abort();
}

export const STATUS_PATH = '/v1/status';
/** The endpoints of the HTTP API that accept `consistency=stale`. */
const READ_PATHS = /^\/v1\/(kv|folders|history|search|leases|journals|auth|queues|schedules)\b/;

/** Returns the path to request. While there is no quorum, reads become stale reads, which need no quorum. */
function pathOf(path: string, method: string): string {
  if (!hasNoQuorum.peek() || method !== 'GET' || !READ_PATHS.test(path)) return path;
  return `${path}${path.includes('?') ? '&' : '?'}consistency=stale`;
}

/** An error response from the replica. The code `KVD_UNREACHABLE` means that the replica did not respond. */
export class ApiError extends Error {
  constructor(
    readonly code: string,
    message: string,
    readonly status: number,
    /** `not-done`: this request had no effect. `unknown`: it may have had one. */
    readonly outcome: 'not-done' | 'unknown' = 'unknown',
  ) {
    super(message);
  }
}

export interface CallOptions {
  readonly method?: 'GET' | 'PUT' | 'POST' | 'DELETE';
  /** Sent as JSON, unless it is bytes. */
  readonly body?: object | Uint8Array<ArrayBuffer>;
  readonly headers?: Readonly<Record<string, string>>;
  readonly signal?: AbortSignal;
  /** Sends the request without the token. */
  readonly withoutToken?: boolean;
}

/** The error message for each value of `reachability`. */
const UNREACHABLE_MESSAGES = {
  open: '',
  silent: 'the replica that this page is connected to is not responding',
  foreign: 'a different cluster is now running at this address',
} as const;

/** @throws ApiError if the response is an error, or if there is no response */
export async function call(path: string, options: CallOptions = {}): Promise<Response> {
  const { method = 'GET', body, headers = {}, signal, withoutToken = false } = options;
  if (reachability.peek() !== 'open' && path !== STATUS_PATH)
    throw new ApiError('KVD_UNREACHABLE', UNREACHABLE_MESSAGES[reachability.peek()], 0, 'not-done');
  const init: RequestInit = {
    method,
    headers: checkedHeaders({
      // Header values are byte strings, with one character per byte.
      ...(method !== 'GET' && author.value !== '' && { 'Kvd-Principal': bytesOf(author.value) }),
      ...(token.value !== '' && !withoutToken && { Authorization: `Bearer ${token.value}` }),
      ...headers,
    }),
    cache: 'no-store',
  };
  init.signal = signal === undefined ? endpointAbort.signal : AbortSignal.any([signal, endpointAbort.signal]);
  if (body !== undefined) init.body = body instanceof Uint8Array ? body : JSON.stringify(body);
  let response: Response;
  try {
    response = await fetch(`${endpointUrl.peek()}${pathOf(path, method)}`, init);
  } catch (error) {
    if (signal?.aborted === true) throw error;
    throw new ApiError('KVD_UNREACHABLE', UNREACHABLE_MESSAGES.silent, 0);
  }
  if (!response.ok) throw await errorOf(response);
  return response;
}

/** fetch() would report a header that it cannot send like a replica that does not respond. */
function checkedHeaders(headers: Record<string, string>): Record<string, string> {
  for (const [name, value] of Object.entries(headers))
    if (/[^\t\x20-\x7e\x80-\xff]/.test(value)) {
      const message = `the text for ${name} has a character that cannot be sent; nothing was done`;
      throw new ApiError('KVD_BAD_REQUEST', message, 400, 'not-done');
    }
  return headers;
}

export async function callJson<T>(path: string, options: CallOptions = {}): Promise<T> {
  return (await call(path, options)).json();
}

/** The revision at which a listing was read. */
export function revisionOf({ headers }: Response): number {
  return Number(headers.get('Kvd-Revision'));
}

/** The statuses with which a replica reports an unknown outcome (ERRORS.md). */
const IN_DOUBT = [500, 504];

async function errorOf(response: Response): Promise<ApiError> {
  const text = await response.text();
  try {
    const { code, message } = JSON.parse(text);
    const { status } = response;
    return new ApiError(
      String(code),
      String(message),
      status,
      IN_DOUBT.includes(status) ? 'unknown' : 'not-done',
    );
  } catch {
    return new ApiError(
      'KVD_UNREACHABLE',
      `unexpected response with HTTP status ${response.status}`,
      response.status,
    );
  }
}

/** Returns the message to display for any thrown value. */
export function errorMessageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** True if the replica responded with this HTTP status (0 for no response) or this error code. */
export function isApiError(error: unknown, statusOrCode: number | string): boolean {
  return error instanceof ApiError && (error.status === statusOrCode || error.code === statusOrCode);
}

export function isAborted(error: unknown): boolean {
  return error instanceof DOMException && error.name === 'AbortError';
}
