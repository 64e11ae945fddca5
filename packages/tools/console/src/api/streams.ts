/** Reads streaming responses: JSON lines and server-sent events (SSE). */
import { createParser } from 'eventsource-parser';
import { type CallOptions, call, revisionOf } from './call.js';

/**
 * Yields each line of a response as soon as it arrives.
 * @throws ApiError
 */
export async function* jsonLines<T>(path: string, options: CallOptions = {}): AsyncGenerator<T> {
  for await (const line of textLines(await call(path, options))) yield JSON.parse(line);
}

/** Yields the lines of a response unparsed. */
export async function* textLines({ body }: Response): AsyncGenerator<string> {
  let rest = '';
  for await (const text of decodeChunks(body)) {
    const lines = `${rest}${text}`.split('\n');
    rest = lines.pop() ?? '';
    for (const line of lines) if (line !== '') yield line;
  }
  if (rest !== '') yield rest;
}

export async function readAllLines<T>(path: string, options: CallOptions = {}): Promise<T[]> {
  return linesOf(await call(path, options));
}

export async function linesOf<T>(response: Response): Promise<T[]> {
  const lines: T[] = [];
  for await (const line of textLines(response)) lines.push(JSON.parse(line));
  return lines;
}

/** Like `readAllLines()`, with the revision at which the lines were read. */
export async function readListing<T>(
  path: string,
  options: CallOptions,
): Promise<{ readonly lines: readonly T[]; readonly revision: number }> {
  const response = await call(path, options);
  return { lines: await linesOf<T>(response), revision: revisionOf(response) };
}

/**
 * Calls `onEvent` for each event until the stream ends. EventSource is not used, because it cannot send a token.
 * @throws ApiError
 */
export async function readServerEvents(
  path: string,
  signal: AbortSignal,
  onEvent: (type: string, data: unknown) => void,
  onOpen: () => void,
): Promise<void> {
  const { body } = await call(path, { signal });
  onOpen();
  const parser = createParser({
    onEvent: ({ event = 'message', data }) => onEvent(event, JSON.parse(data)),
  });
  for await (const text of decodeChunks(body)) parser.feed(text);
}

async function* decodeChunks(body: ReadableStream<Uint8Array<ArrayBuffer>> | null): AsyncGenerator<string> {
  if (body === null) return;
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  try {
    while (true) {
      const { done, value } = await reader.read();
      if (done) return;
      yield value;
    }
  } finally {
    // Cancel the request if the caller stops reading early.
    void reader.cancel().catch(() => {});
  }
}
