/** Builders for the request body and the responses in the declaration of a route. */
import type { Schema } from './json-schema.js';

/** Schemas by media type. */
type Content = Readonly<Record<string, { readonly schema: Schema; readonly 'x-itemSchema'?: Schema }>>;

export interface Body {
  readonly description: string;
  readonly content: Content;
  readonly required?: boolean;
}

export interface Success {
  readonly description: string;
  readonly content?: Content;
  readonly headers?: Readonly<Record<string, ResponseHeader>>;
}

export interface ResponseHeader {
  readonly schema: Schema;
  readonly required?: boolean;
}

export function json(description: string, schema: Schema): Body {
  return { description, content: { 'application/json': { schema } } };
}

export function binary(description: string): Body {
  return {
    description,
    content: { 'application/octet-stream': { schema: { type: 'string', format: 'binary' } } },
  };
}

export const JSON_LINES = 'application/x-ndjson';

/** One JSON object per line. OpenAPI 3.1 cannot describe the items of a stream, so an extension holds their schema. */
export function jsonLines(description: string, line: Schema): Body {
  return stream(JSON_LINES, description, line);
}

/** Server-sent events, whose `data` is JSON of the given schema. */
export function eventStream(description: string, data: Schema): Body {
  return stream('text/event-stream', description, data);
}

function stream(mediaType: string, description: string, item: Schema): Body {
  return { description, content: { [mediaType]: { schema: { type: 'string' }, 'x-itemSchema': item } } };
}

/** A response whose media type depends on the request. */
export function either(first: Body, second: Body): Body {
  return {
    description: `${first.description} ${second.description}`,
    content: { ...first.content, ...second.content },
  };
}
