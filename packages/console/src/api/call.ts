/** Sends requests to the replica that this page asks, with the token of this tab. */
import { signal as state } from '@preact/signals';
import { kept } from '../parts/kept.js';
import { bytesOf } from './bytes.js';

/** The token of this tab. It is gone when the tab is closed. */
export const token = kept('kvd-token', true);
/** The name that the history gives to whoever changes something here. With tokens, it has the name of the token. */
export const author = kept('kvd-author');

/** The URL of the replica that this page asks. Empty: the one that served it. */
export const asked = state('');
/** True while that replica knows of no majority. It can only say what it has itself. */
export const isCutOff = state(false);

/**
 * `silent`: nobody answers, and what answers next may be another cluster. `foreign`: another cluster answers.
 * In both cases the page asks for the status only, without the token.
 */
export const reach = state<'open' | 'silent' | 'foreign'>('open');

/** Ends when the page asks another replica. Without that, views would wait for one that has been paused. */
let stay = new AbortController();

/** @param url of the replica that the page asks from now on */
export function askAt(url: string): void {
  const before = stay;
  stay = new AbortController();
  asked.value = url;
  reach.value = 'open';
  before.abort();
}

export const STATUS = '/v1/status';
const READS = /^\/v1\/(kv|folders|history|search|leases|journals|auth|queues|schedules)\b/;

/** While there is no majority, reads are answered without one. */
function pathOf(path: string, method: string): string {
  if (!isCutOff.peek() || method !== 'GET' || !READS.test(path)) return path;
  return `${path}${path.includes('?') ? '&' : '?'}consistency=stale`;
}

/** The error of a request that the replica refused. `KVD_UNREACHABLE`: the replica did not answer. */
export class ApiError extends Error {
  constructor(
    readonly code: string,
    message: string,
    readonly status: number,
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
  /** Shows no token. */
  readonly asStranger?: boolean;
}

const WHY = {
  open: '',
  silent: 'the replica that this page asks does not answer',
  foreign: 'another cluster has the address of this page now',
} as const;

/** @throws ApiError if the answer is an error, or if there is none */
export async function call(path: string, options: CallOptions = {}): Promise<Response> {
  const { method = 'GET', body, headers = {}, signal, asStranger = false } = options;
  if (reach.peek() !== 'open' && path !== STATUS) throw new ApiError('KVD_UNREACHABLE', WHY[reach.peek()], 0);
  const init: RequestInit = {
    method,
    headers: {
      // Headers have a character for each byte.
      ...(method !== 'GET' && author.value !== '' && { 'Kvd-Principal': bytesOf(author.value) }),
      ...(token.value !== '' && !asStranger && { Authorization: `Bearer ${token.value}` }),
      ...headers,
    },
    cache: 'no-store',
  };
  init.signal = signal === undefined ? stay.signal : AbortSignal.any([signal, stay.signal]);
  if (body !== undefined) init.body = body instanceof Uint8Array ? body : JSON.stringify(body);
  let response: Response;
  try {
    response = await fetch(`${asked.peek()}${pathOf(path, method)}`, init);
  } catch (error) {
    if (signal?.aborted === true) throw error;
    throw new ApiError('KVD_UNREACHABLE', WHY.silent, 0);
  }
  if (!response.ok) throw await errorOf(response);
  return response;
}

export async function callJson<T>(path: string, options: CallOptions = {}): Promise<T> {
  return (await call(path, options)).json();
}

async function errorOf(response: Response): Promise<ApiError> {
  const text = await response.text();
  try {
    const { code, message } = JSON.parse(text);
    return new ApiError(String(code), String(message), response.status);
  } catch {
    return new ApiError('KVD_UNREACHABLE', `an answer with status ${response.status}`, response.status);
  }
}

/** The sentence to show for whatever was thrown. */
export function sentenceOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** True if the replica answered with this HTTP status (0: not at all), or with this code. */
export function isRefusal(error: unknown, what: number | string): boolean {
  return error instanceof ApiError && (error.status === what || error.code === what);
}

export function isAborted(error: unknown): boolean {
  return error instanceof DOMException && error.name === 'AbortError';
}
