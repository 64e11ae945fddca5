/**
 * The spans of a client's requests, by OpenTelemetry's semantic conventions for databases. They have no keys, which may be
 * personal data.
 */
import { tracingChannel } from 'node:diagnostics_channel';
import type { TracedRequest } from '@kvd/client';
import { context, createContextKey, type Span, SpanKind, trace, type Tracer } from '@opentelemetry/api';
import { currentContext, endSpan, startSpan } from './spans.js';

type Request = TracedRequest & { readonly error?: { readonly code?: string; readonly outcome?: string } };

/** The client makes these by itself. */
const BACKGROUND_OPERATIONS: ReadonlySet<string> = new Set(['lease-keep-alive', 'cluster-version']);

/** The client of an embedded replica uses a pipe. */
const EMBEDDED_HOST = 'own-replica';

/** Holds the span of a call, whose requests have no spans of their own. */
const CALL_KEY = createContextKey('kvd call');

/** Returns the function that stops it. The spans of requests that are in flight then still end. */
export function traceRequests(tracer: Tracer, isEnabled: () => boolean): () => void {
  const channel = tracingChannel('kvd:request');
  const inFlight = new Map<unknown, { readonly span: Span; readonly isOwn: boolean }>();
  let isStopped = false;
  const start = (message: unknown): void => {
    const { operation } = message as Request;
    if (!isEnabled() || BACKGROUND_OPERATIONS.has(operation)) return;
    const callSpan = context.active().getValue(CALL_KEY) as Span | undefined;
    const span = callSpan ?? startClientSpan(tracer, operation);
    if (span !== undefined) inFlight.set(message, { span, isOwn: callSpan === undefined });
  };
  const end = (message: unknown): void => {
    const { endpoint = '', error } = message as Request;
    const { span, isOwn } = inFlight.get(message) ?? {};
    if (span === undefined) return;
    inFlight.delete(message);
    const [, address, port] = /^\[?(.*?)\]?:(\d+)$/.exec(endpoint) ?? [];
    if (port !== undefined && address !== EMBEDDED_HOST && span.isRecording())
      span.setAttributes({ 'server.address': address, 'server.port': Number(port) });
    if (isOwn) endClientSpan(span, error);
    // Older versions of Node.js skip a subscriber if another is removed during a message.
    if (isStopped) queueMicrotask(unsubscribeIfIdle);
  };
  const unsubscribeIfIdle = (): void => {
    if (inFlight.size === 0) channel.asyncEnd.unsubscribe(end);
  };
  channel.start.subscribe(start);
  channel.asyncEnd.subscribe(end);
  return () => {
    isStopped = true;
    channel.start.unsubscribe(start);
    unsubscribeIfIdle();
  };
}

export async function traceCall<T>(tracer: Tracer, name: string, call: () => Promise<T>): Promise<T> {
  const span = startClientSpan(tracer, name);
  if (span === undefined) return call();
  try {
    const result = await context.with(context.active().setValue(CALL_KEY, span), call);
    endSpan(span);
    return result;
  } catch (error) {
    endClientSpan(span, error as Request['error']);
    throw error;
  }
}

function startClientSpan(tracer: Tracer, operation: string): Span | undefined {
  const parent = currentContext();
  // A timer keeps the context of the request that started it, long after that has ended.
  if (!trace.getSpan(parent)?.isRecording()) return undefined;
  const attributes = { 'db.system.name': 'kvd', 'db.operation.name': operation };
  return startSpan(tracer, operation, { kind: SpanKind.CLIENT, attributes }, parent);
}

function endClientSpan(span: Span, error: Request['error']): void {
  // Closing a client, a lock or a watch aborts its reads.
  const isAborted = error?.code === 'KVD_CLOSED' && error.outcome === 'not-done';
  endSpan(span, error === undefined || isAborted ? undefined : { error });
}
