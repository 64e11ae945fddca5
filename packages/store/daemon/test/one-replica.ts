/** A single-replica cluster for HTTP tests, and common assertions. */
import { join } from 'node:path';
import { freePorts } from '@kvd/processes';
import type { Test } from 'tap';
import { startDaemon } from '../src/daemon/daemon.js';
import { optionsOf, ports, untilReady } from './daemons.js';
import { call, type Reply } from './http-call.js';

export type Send = (
  method: string,
  path: string,
  body?: string | Uint8Array | object,
  headers?: Record<string, string>,
) => Promise<Reply>;

/** Starts a single-replica cluster and returns a function that sends requests to it. An object body is sent as JSON. */
export async function serve(t: Test): Promise<Send> {
  const [port = 0] = await freePorts(1);
  const options = await optionsOf(1, `1=127.0.0.1:${port}`, join(t.testdir({}), 'data'));
  const daemon = await startDaemon(options, ports);
  t.teardown(() => daemon.stop());
  await untilReady(t, daemon);
  return (method, path, body, headers) => {
    const isRaw = body === undefined || typeof body === 'string' || body instanceof Uint8Array;
    return call(port, method, path, isRaw ? body : JSON.stringify(body), headers);
  };
}

export const linesOf = (reply: Reply): Record<string, unknown>[] =>
  reply.body
    .toString()
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => JSON.parse(line) as Record<string, unknown>);

interface Error {
  readonly method?: string;
  readonly path: string;
  readonly body?: string | object;
  readonly headers?: Record<string, string>;
  readonly status: number;
  readonly code: string;
  readonly message?: RegExp;
}

export async function refuses(
  t: Test,
  send: Send,
  { method = 'POST', path, body, headers, ...error }: Error,
): Promise<void> {
  const reply = await send(method, path, body, headers);
  const asked = `${method} ${path} ${JSON.stringify(body ?? '').slice(0, 60)}`;
  t.equal(reply.status, error.status, asked);
  t.match(reply.json(), { code: error.code, message: error.message ?? /./ }, asked);
}
