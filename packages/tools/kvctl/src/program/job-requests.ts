/**
 * Parses what the program of `kvctl queue work --workflow` asks for, one JSON object per line (COMMANDS.md,
 * "kvctl queue work"). No I/O.
 */
import {
  type EnqueueOptions,
  errorMessage,
  jsonMembers,
  JsonObject,
  JsonText,
  op,
  parseTxnBody,
  readOperationsJson,
  rejectField,
  waitDurationOf,
} from '@kvd/store-protocol';

export type WaitRequest =
  | { readonly type: 'sleep'; readonly name: string; readonly ms: number }
  | { readonly type: 'waitFor'; readonly name: string; readonly timeoutMs: number | undefined }
  | {
      readonly type: 'call';
      readonly name: string;
      readonly queue: string;
      readonly data: unknown;
      readonly options: EnqueueOptions;
    };

export type JobRequest = WaitRequest | { readonly type: 'result'; readonly result: JsonText };

const WAIT_TYPES = ['sleep', 'waitFor', 'call'] as const;

/** @throws Error: a line is invalid. The message has its number. */
export function parseJobRequests(text: string): readonly JobRequest[] {
  const requests = text.split('\n').flatMap((line, index) => {
    try {
      return line.trim() === '' ? [] : [parseLine(line)];
    } catch (error) {
      throw new Error(`line ${index + 1} of KVD_JOB_REQUESTS: ${errorMessage(error)}`, { cause: error });
    }
  });
  if (requests.length > 1 && requests.some(({ type }) => type === 'result'))
    throw new Error('KVD_JOB_REQUESTS: a result ends the job, so it must be the only request');
  return requests;
}

function parseLine(line: string): JobRequest {
  const json = parseTxnBody(line);
  const fields = new JsonObject(json, 'the request', '');
  if (fields.has('result')) {
    fields.take('result');
    fields.end('result');
    return { type: 'result', result: new JsonText(jsonMembers(line).get('result') ?? 'null') };
  }
  const type = WAIT_TYPES.find((each) => fields.has(each));
  if (type === undefined) return rejectField('the request', 'must have sleep, waitFor, call or result');
  const name = fields.take(type) as string;
  // The builder validates the name, so that a request is not stored and then refused in every attempt.
  op.signal('queue', 'id', name);
  const durationOf = (field: string): number => waitDurationOf(field, fields.take(field));
  switch (type) {
    case 'sleep': {
      const ms = durationOf('ms');
      fields.end('sleep, ms');
      return { type, name, ms };
    }
    case 'waitFor': {
      const timeoutMs = fields.has('timeoutMs') ? durationOf('timeoutMs') : undefined;
      fields.end('waitFor, timeoutMs');
      return { type, name, timeoutMs };
    }
    case 'call': {
      const {
        call: _,
        queue,
        data = null,
        ...options
      } = json as { call: string; queue: string; data?: unknown };
      readOperationsJson([{ enqueue: { queue, data, ...options } }], 'call');
      return { type, name, queue, data, options };
    }
  }
}
