/**
 * The protobuf messages of etcd's KV and Watch services, and those that all services share (mvccpb/kv.proto,
 * etcdserverpb/rpc.proto), declared as tables of fields (message.ts).
 *
 * The number in each field is its protobuf field number: `key: bytes(1)` means `bytes key = 1`. `messages` is a
 * repeated message field, and `safeInteger` an int64 that is read as a JavaScript number. `MessageOf` gives the type of
 * a decoded message. A "draft" is a message to encode, in which every field is optional.
 */
import {
  bool,
  bytes,
  define,
  type Defined,
  type DraftOf,
  type FieldTable,
  packed,
  string,
  int64,
  message,
  type Message,
  type MessageOf,
  messages,
  enumeration,
  safeInteger,
} from './message.js';

export const ResponseHeader = define({
  cluster_id: int64(1),
  member_id: int64(2),
  revision: safeInteger(3),
  raft_term: safeInteger(4),
});

const HEADER = { header: message(1, ResponseHeader) };

/** Defines a response message. Nearly every response begins with the header. */
export function response<F extends FieldTable>(fields: F): Defined<typeof HEADER & F> {
  return define({ ...HEADER, ...fields });
}

export const Empty = define({});
export const HeaderOnlyResponse = response({});
/** Names a member or a lease. */
export const ById = define({ ID: int64(1) });

export const KeyValue = define({
  key: bytes(1),
  create_revision: safeInteger(2),
  mod_revision: safeInteger(3),
  version: safeInteger(4),
  value: bytes(5),
  lease: int64(6),
});

export const Event = define({
  type: enumeration(1, ['PUT', 'DELETE']),
  kv: message(2, KeyValue),
  prev_kv: message(3, KeyValue),
});

export const RangeRequest = define({
  key: bytes(1),
  range_end: bytes(2),
  limit: safeInteger(3),
  revision: safeInteger(4),
  sort_order: enumeration(5, ['NONE', 'ASCEND', 'DESCEND']),
  sort_target: enumeration(6, ['KEY', 'VERSION', 'CREATE', 'MOD', 'VALUE']),
  serializable: bool(7),
  keys_only: bool(8),
  count_only: bool(9),
  min_mod_revision: safeInteger(10),
  max_mod_revision: safeInteger(11),
  min_create_revision: safeInteger(12),
  max_create_revision: safeInteger(13),
});
export type RangeRequest = MessageOf<typeof RangeRequest>;

export const RangeResponse = response({
  kvs: messages(2, KeyValue),
  more: bool(3),
  count: safeInteger(4),
});

export const RangeStreamResponse = define({ range_response: message(1, RangeResponse) });

export const PutRequest = define({
  key: bytes(1),
  value: bytes(2),
  lease: int64(3),
  prev_kv: bool(4),
  ignore_value: bool(5),
  ignore_lease: bool(6),
});
export type PutRequest = MessageOf<typeof PutRequest>;

export const PutResponse = response({
  prev_kv: message(2, KeyValue),
});

export const DeleteRangeRequest = define({
  key: bytes(1),
  range_end: bytes(2),
  prev_kv: bool(3),
});
export type DeleteRangeRequest = MessageOf<typeof DeleteRangeRequest>;

export const DeleteRangeResponse = response({
  deleted: safeInteger(2),
  prev_kvs: messages(3, KeyValue),
});

export const Compare = define({
  result: enumeration(1, ['EQUAL', 'GREATER', 'LESS', 'NOT_EQUAL']),
  target: enumeration(2, ['VERSION', 'CREATE', 'MOD', 'VALUE', 'LEASE']),
  key: bytes(3),
  version: safeInteger(4),
  create_revision: safeInteger(5),
  mod_revision: safeInteger(6),
  value: bytes(7),
  lease: int64(8),
  range_end: bytes(64),
});
export type Compare = MessageOf<typeof Compare>;

export const RequestOp = define({
  request_range: message(1, RangeRequest),
  request_put: message(2, PutRequest),
  request_delete_range: message(3, DeleteRangeRequest),
  request_txn: message(4, () => TxnRequest),
});
export type RequestOp = MessageOf<typeof RequestOp>;

export const ResponseOp = define({
  response_range: message(1, RangeResponse),
  response_put: message(2, PutResponse),
  response_delete_range: message(3, DeleteRangeResponse),
  response_txn: message(4, () => TxnResponse),
});

/** The type is declared explicitly because it is recursive: transactions can contain transactions. */
export interface TxnRequest {
  readonly compare: readonly Compare[];
  readonly success: readonly RequestOp[];
  readonly failure: readonly RequestOp[];
}
export const TxnRequest: Message<TxnRequest, unknown> = define({
  compare: messages(1, Compare),
  success: messages(2, RequestOp),
  failure: messages(3, RequestOp),
});

export interface TxnResponseDraft {
  readonly header?: DraftOf<typeof ResponseHeader> | null | undefined;
  readonly succeeded?: boolean | undefined;
  readonly responses?: readonly DraftOf<typeof ResponseOp>[] | undefined;
}
export const TxnResponse: Message<unknown, TxnResponseDraft> = response({
  succeeded: bool(2),
  responses: messages(3, ResponseOp),
});

export const WatchCreateRequest = define({
  key: bytes(1),
  range_end: bytes(2),
  start_revision: safeInteger(3),
  progress_notify: bool(4),
  filters: packed(5, ['NOPUT', 'NODELETE']),
  prev_kv: bool(6),
  watch_id: safeInteger(7),
  fragment: bool(8),
});
export type WatchCreateRequest = MessageOf<typeof WatchCreateRequest>;

export const WatchRequest = define({
  create_request: message(1, WatchCreateRequest),
  cancel_request: message(2, define({ watch_id: safeInteger(1) })),
  progress_request: message(3, Empty),
});
export type WatchRequest = MessageOf<typeof WatchRequest>;

export const WatchResponse = response({
  watch_id: safeInteger(2),
  created: bool(3),
  canceled: bool(4),
  compact_revision: safeInteger(5),
  cancel_reason: string(6),
  fragment: bool(7),
  events: messages(11, Event),
});
