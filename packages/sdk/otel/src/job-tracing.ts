/** The spans of jobs and steps, by OpenTelemetry's semantic conventions for messaging. */
import {
  type HandlerSpans,
  type Instrumentation,
  KvdError,
  parseTraceContext,
  type SendSpan,
  type TraceContext,
  type TracedJob,
} from '@kvd/store-protocol';
import {
  type Attributes,
  type Context,
  context,
  createTraceState,
  ROOT_CONTEXT,
  type SpanContext,
  SpanKind,
  trace,
  type Tracer,
} from '@opentelemetry/api';
import { traceCall } from './request-tracing.js';
import { currentContext, endSpan, HANDLER_KEY, handlerOf, type HandlerState, startSpan } from './spans.js';

export class JobTracing implements Instrumentation {
  private hasWarned = false;

  constructor(private readonly tracer: Tracer) {}

  untraced<T>(work: () => T): T {
    return context.with(ROOT_CONTEXT, work);
  }

  currentCaller(): Context {
    return currentContext();
  }

  traceCall<T>(name: string, call: () => Promise<T>): Promise<T> {
    return traceCall(this.tracer, name, call);
  }

  startSend(queue: string, caller: object = currentContext()): SendSpan {
    const options = { kind: SpanKind.PRODUCER, attributes: attributesOf('send', queue) };
    const span = startSpan(this.tracer, `send ${queue}`, options, caller as Context);
    return {
      context: toTraceContext(span.spanContext()),
      end: (jobId, isAdded) =>
        endSpan(span.setAttributes({ 'messaging.message.id': jobId, 'kvd.job.added': isAdded })),
      fail: (error, jobId) => endSpan(span.setAttributes({ 'messaging.message.id': jobId }), { error }),
    };
  }

  /** The conventions ask for a link to the span that sent the job, and allow it to be the parent, which makes one trace. */
  traceHandler({ queue, id, context: stored }: TracedJob): HandlerSpans {
    const sender = stored && toSpanContext(stored);
    const handler: HandlerState = { queue, jobId: id };
    let parent = sender === undefined ? ROOT_CONTEXT : trace.setSpanContext(ROOT_CONTEXT, sender);
    return {
      start: (attempt, work) => {
        const options = {
          kind: SpanKind.CONSUMER,
          attributes: {
            ...attributesOf('process', queue),
            'messaging.message.id': id,
            'kvd.job.attempt': attempt,
          },
          links: sender === undefined ? [] : [{ context: sender }],
        };
        const span = startSpan(this.tracer, `process ${queue}`, options, parent);
        if (parent === ROOT_CONTEXT) parent = trace.setSpan(parent, span);
        handler.first ??= span;
        handler.latest = span;
        const active = trace.setSpan(ROOT_CONTEXT, span).setValue(HANDLER_KEY, handler);
        if (span.isRecording()) this.checkContextManager(active);
        return context.with(active, work);
      },
      end: (failure) => handler.latest && endSpan(handler.latest, failure),
    };
  }

  /** The SDK may be registered after `instrument()`, so this waits for a job. */
  private checkContextManager(active: Context): void {
    if (this.hasWarned || context.with(active, () => context.active()) !== ROOT_CONTEXT) return;
    this.hasWarned = true;
    process.emitWarning(
      "OpenTelemetry has no context manager, so steps and child jobs start traces of their own: call the provider's register()",
      'KvdWarning',
    );
  }

  async traceStep(name: string, attempt: number, task: () => Promise<unknown>): Promise<unknown> {
    const parent = currentContext();
    const { queue, jobId } = handlerOf(parent) ?? {};
    const attributes = {
      'messaging.system': 'kvd',
      'messaging.destination.name': queue,
      'messaging.message.id': jobId,
      'kvd.step.name': name,
      'kvd.step.attempt': attempt,
    };
    const span = startSpan(this.tracer, `step ${name}`, { attributes }, parent);
    try {
      const result = await context.with(trace.setSpan(parent, span), task);
      endSpan(span);
      return result;
    } catch (error) {
      // A step that its worker has interrupted by closing runs again elsewhere.
      endSpan(span, error instanceof KvdError && error.code === 'KVD_CLOSED' ? undefined : { error });
      throw error;
    }
  }
}

function attributesOf(operation: 'send' | 'process', queue: string): Attributes {
  return {
    'messaging.system': 'kvd',
    'messaging.operation.type': operation,
    'messaging.operation.name': operation,
    'messaging.destination.name': queue,
  };
}

/** Undefined if no SDK is registered, because the ids are then zeros. */
function toTraceContext({ traceId, spanId, traceFlags, traceState }: SpanContext): TraceContext | undefined {
  const flags = traceFlags.toString(16).padStart(2, '0');
  return parseTraceContext(`00-${traceId}-${spanId}-${flags}`.toLowerCase(), traceState?.serialize());
}

function toSpanContext({ traceparent, tracestate }: TraceContext): SpanContext {
  const [, traceId = '', spanId = '', flags = ''] = traceparent.split('-');
  return {
    traceId,
    spanId,
    traceFlags: Number.parseInt(flags, 16),
    isRemote: true,
    ...(tracestate !== '' && { traceState: createTraceState(tracestate) }),
  };
}
