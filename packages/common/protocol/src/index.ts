/**
 * What the replicated log shares with its clients: errors, limits, cluster versions, membership and the MessagePack
 * codecs. It knows no keys, jobs or tokens; those are in `@kvd/store-protocol`.
 */
export * from './abort.js';
export * from './copies.js';
export * from './errors.js';
export * from './membership/change-progress.js';
export * from './membership/founding.js';
export * from './limits.js';
export type * from './membership/members.js';
export * from './membership/sites.js';
export type * from './membership/identifiers.js';
export { unsupportedPlatformReason } from './platforms.js';
export * from './cluster-version.js';
export * from './capacity-reserve.js';
export * from './fifo.js';
export * from './partition-point.js';
export * from './msgpack/codec.js';
export { BufferPool, isPooled, release, retain } from './msgpack/buffer-pool.js';
export { identifier } from './msgpack/identifier-codec.js';
export { MsgpackReader, type ReaderPurpose } from './msgpack/msgpack-reader.js';
export { MsgpackWriter } from './msgpack/msgpack-writer.js';
export * from './msgpack/packed.js';
export * from './json/json-nesting.js';
export * from './json/json-object.js';
export {
  changesMembers,
  LIST_MEMBERS,
  membersQueryJson,
  parseMembersQuery,
  parseMembersReport,
  readMembersQuery,
} from './json/members-json.js';
export { hiddenFieldsOf } from './hidden-fields.js';
export * from './text/certificates.js';
export * from './text/error-text.js';
export { forEachLine } from './text/lines.js';
export * from './text/option-names.js';
export { closestName } from './text/did-you-mean.js';
export * from './text/tls-errors.js';
export * from './text/wrong-endpoint.js';
export { fsErrorReason } from './text/fs-error-reason.js';
export { parseTime } from './text/time-text.js';
export * from './requests/handshake.js';
export * from './requests/log-requests.js';
