/** Calls the port of a log that was opened with `admin: true`. */
import { once } from 'node:events';
import http, { type IncomingMessage } from 'node:http';
import https, { type RequestOptions } from 'node:https';
import { text } from 'node:stream/consumers';
import { kvctlBin, runProgram, type RunResult } from '../../support/cluster.js';

/** A log, or its address. */
type Target = string | { readonly address: string | null };

const addressOf = (target: Target): string => (typeof target === 'string' ? target : (target.address ?? ''));

export function kvctl(target: Target, ...args: string[]): Promise<RunResult> {
  return runProgram(kvctlBin, ['--endpoints', addressOf(target), ...args]);
}

/** Uses TLS if there is a `ca`. */
export async function call(
  target: Target,
  path: string,
  { body, ...options }: RequestOptions & { readonly body?: string } = {},
): Promise<{ status: number; text: string }> {
  const [client, scheme] = options.ca === undefined ? [http, 'http'] : [https, 'https'];
  const request = client.request(`${scheme}://${addressOf(target)}${path}`, { agent: false, ...options });
  const [response] = (await once(request.end(body), 'response')) as [IncomingMessage];
  return { status: response.statusCode ?? 0, text: await text(response) };
}
