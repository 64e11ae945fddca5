/** What the spans of jobs and requests share: their parent, and how they record an error. */
import { errorMessage } from '@kvd/store-protocol';
import {
  type Context,
  context,
  createContextKey,
  diag,
  INVALID_SPAN_CONTEXT,
  type Span,
  type SpanOptions,
  SpanStatusCode,
  trace,
  type Tracer,
} from '@opentelemetry/api';

/** A handler keeps the context in which it was called, but gets a new span whenever its job is resumed. */
export interface HandlerState {
  readonly queue: string;
  readonly jobId: string;
  first?: Span;
  latest?: Span;
}

export const HANDLER_KEY = createContextKey('kvd handler');

export function handlerOf(active: Context): HandlerState | undefined {
  return active.getValue(HANDLER_KEY) as HandlerState | undefined;
}

/** The parent of a new span. */
export function currentContext(): Context {
  const active = context.active();
  const { first, latest } = handlerOf(active) ?? {};
  return latest !== undefined && trace.getSpan(active) === first ? trace.setSpan(active, latest) : active;
}

/** A span processor that throws must not fail the work that is traced. */
export function startSpan(tracer: Tracer, name: string, options: SpanOptions, parent: Context): Span {
  try {
    return tracer.startSpan(name, options, parent);
  } catch (error) {
    diag.error('kvd could not start a span', error);
    return trace.wrapSpanContext(trace.getSpanContext(parent) ?? INVALID_SPAN_CONTEXT);
  }
}

export function endSpan(span: Span, failure?: { readonly error: unknown }): void {
  try {
    if (failure !== undefined) recordError(span, failure.error);
    span.end();
  } catch (error) {
    diag.error('kvd could not end a span', error);
  }
}

function recordError(span: Span, error: unknown): void {
  const message = errorMessage(error);
  span.setStatus({ code: SpanStatusCode.ERROR, message });
  span.setAttribute('error.type', '_OTHER');
  try {
    const { code, name } = Object(error) as { readonly code?: unknown; readonly name?: unknown };
    span.setAttribute('error.type', [code, name].find((each) => typeof each === 'string') ?? '_OTHER');
    span.recordException(typeof name === 'string' ? (error as Error) : message);
  } catch {
    // A handler can throw anything, such as an object whose getters throw.
  }
}
