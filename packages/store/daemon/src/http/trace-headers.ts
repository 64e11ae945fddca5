/** Stores a request's `traceparent` and `tracestate` headers in the jobs that it adds. They never make it fail. */
import {
  addsJob,
  KvdError,
  mayBeDueToTraceContext,
  type Response,
  type TraceContext,
  type TxnOperation,
  type TxnParts,
  withTraceContext,
} from '@kvd/store-protocol';

export function submitTraced<Command extends { readonly type: string }>(
  trace: TraceContext | undefined,
  command: Command,
  submit: (command: Command) => Promise<Response>,
): Promise<Response> {
  if (trace === undefined || command.type !== 'txn') return submit(command);
  const { success, failure } = command as Command & TxnParts;
  if (![...success, ...failure].some(addsJob)) return submit(command);
  const traced = (operation: TxnOperation): TxnOperation => withTraceContext(operation, trace);
  return withFallback(
    () => submit({ ...command, success: success.map(traced), failure: failure.map(traced) }),
    () => submit(command),
  );
}

async function withFallback(
  traced: () => Promise<Response>,
  untraced: () => Promise<Response>,
): Promise<Response> {
  try {
    const response = await traced();
    if (!isRefused(response)) return response;
  } catch (error) {
    if (!(error instanceof KvdError && mayBeDueToTraceContext(error))) throw error;
  }
  return untraced();
}

function isRefused(response: Response): boolean {
  if (response.type === 'error') return mayBeDueToTraceContext(response);
  const result = response.type === 'result' ? response.result : undefined;
  return result?.type === 'error' && mayBeDueToTraceContext({ code: result.code, outcome: 'not-done' });
}
