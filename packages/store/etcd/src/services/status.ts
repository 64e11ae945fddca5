/**
 * Maps errors to the form that etcd's clients expect: gRPC status codes, and the messages of etcd's rpctypes, which
 * clients match exactly.
 */
import {
  type ErrorCode,
  isOverQuota,
  KvdError,
  messageOf,
  NO_TOKEN,
  reasonOf,
  type TokenId,
} from '@kvd/store-protocol';
import { ProtoError } from '../codec/message.js';

/** The status codes of gRPC. */
export const CODE = {
  ok: 0,
  canceled: 1,
  unknown: 2,
  invalidArgument: 3,
  deadlineExceeded: 4,
  notFound: 5,
  permissionDenied: 7,
  resourceExhausted: 8,
  failedPrecondition: 9,
  outOfRange: 11,
  unimplemented: 12,
  internal: 13,
  unavailable: 14,
  unauthenticated: 16,
} as const;

export class StatusError extends Error {
  /** The valid user that lacked the permission or exceeded its quota. Null for all other errors. */
  refusedUserId: TokenId | null = null;

  constructor(
    readonly code: number,
    message: string,
    /** The reason why access was denied, as kvd's own message. Null if this is not an authorization failure. */
    readonly refusal: string | null = null,
  ) {
    super(message);
  }
}

/** etcd's errors, each with its gRPC code and its message without the prefix "etcdserver: ". */
const STATUSES = {
  emptyKey: [CODE.invalidArgument, 'key is not provided'],
  keyNotFound: [CODE.invalidArgument, 'key not found'],
  valueProvided: [CODE.invalidArgument, 'value is provided'],
  leaseProvided: [CODE.invalidArgument, 'lease is provided'],
  tooManyOps: [CODE.invalidArgument, 'too many operations in txn request'],
  duplicateKey: [CODE.invalidArgument, 'duplicate key given in txn request'],
  invalidSort: [CODE.invalidArgument, 'invalid sort option'],
  compacted: [CODE.outOfRange, 'mvcc: required revision has been compacted'],
  futureRevision: [CODE.outOfRange, 'mvcc: required revision is a future revision'],
  noSpace: [CODE.resourceExhausted, 'mvcc: database space exceeded'],
  leaseNotFound: [CODE.notFound, 'requested lease not found'],
  leaseExists: [CODE.failedPrecondition, 'lease already exists'],
  leaseTtlTooLarge: [CODE.outOfRange, 'too large lease TTL'],
  peerUrlExists: [CODE.failedPrecondition, 'Peer URLs already exists'],
  memberNotFound: [CODE.notFound, 'member not found'],
  memberNotLearner: [CODE.failedPrecondition, 'can only promote a learner member'],
  notEnoughMembers: [CODE.failedPrecondition, 're-configuration failed due to not enough started members'],
  tooLarge: [CODE.invalidArgument, 'request is too large'],
  tooManyRequests: [CODE.resourceExhausted, 'too many requests'],
  userEmpty: [CODE.invalidArgument, 'user name is empty'],
  rootUserNotFound: [CODE.failedPrecondition, 'root user does not exist'],
  rootRoleNotFound: [CODE.failedPrecondition, 'root user does not have root role'],
  userExists: [CODE.failedPrecondition, 'user name already exists'],
  userNotFound: [CODE.failedPrecondition, 'user name not found'],
  roleExists: [CODE.failedPrecondition, 'role name already exists'],
  roleNotFound: [CODE.failedPrecondition, 'role name not found'],
  roleEmpty: [CODE.invalidArgument, 'role name is empty'],
  roleNotGranted: [CODE.failedPrecondition, 'role is not granted to the user'],
  permissionNotGiven: [CODE.invalidArgument, 'permission not given'],
  permissionNotGranted: [CODE.failedPrecondition, 'permission is not granted to the role'],
  invalidAuthMgmt: [CODE.invalidArgument, 'invalid auth management'],
  authFailed: [CODE.invalidArgument, 'authentication failed, invalid user ID or password'],
  authNotEnabled: [CODE.failedPrecondition, 'authentication is not enabled'],
  invalidToken: [CODE.unauthenticated, 'invalid auth token'],
  permissionDenied: [CODE.permissionDenied, 'permission denied'],
  noLeader: [CODE.unavailable, 'no leader'],
  notLeader: [CODE.failedPrecondition, 'not leader'],
  badTransferee: [CODE.failedPrecondition, 'bad leader transferee'],
  notCapable: [CODE.failedPrecondition, 'not capable'],
  sessionExpired: [CODE.unknown, 'session is expired'],
  canceled: [CODE.canceled, 'request canceled'],
  stopped: [CODE.unavailable, 'server stopped'],
  timedOut: [CODE.unavailable, 'request timed out'],
  unhealthy: [CODE.unavailable, 'unhealthy cluster'],
} as const;

export type StatusName = keyof typeof STATUSES;

/** Creates one of etcd's errors. `refusal` is kvd's own explanation if access was denied. */
export function status(name: StatusName, refusal: string | null = null): StatusError {
  const [code, text] = STATUSES[name];
  return new StatusError(code, `etcdserver: ${text}`, refusal);
}

export function isStatus(error: unknown, name: StatusName): boolean {
  return asStatus(error).message === status(name).message;
}

/**
 * The etcd errors that correspond to kvd's error codes. For other codes, kvd's message is passed to the client
 * unchanged.
 */
const STATUS_BY_ERROR_CODE: Partial<Readonly<Record<ErrorCode, StatusName>>> = {
  KVD_COMPACTED: 'compacted',
  KVD_FUTURE_REVISION: 'futureRevision',
  KVD_NOT_FOUND: 'keyNotFound',
  KVD_TOO_LARGE: 'tooLarge',
  KVD_OVERLOADED: 'tooManyRequests',
  KVD_UNAVAILABLE: 'noLeader',
  KVD_STORAGE: 'unhealthy',
  KVD_STATE_DIVERGED: 'unhealthy',
  KVD_TIMEOUT: 'timedOut',
  // After these three errors the write may have been applied. In etcd, a timeout is the error that says so.
  KVD_OUTCOME_UNKNOWN: 'timedOut',
  KVD_SESSION_EXPIRED: 'timedOut',
  KVD_SEQUENCE_FORGOTTEN: 'timedOut',
  KVD_LEASE_NOT_FOUND: 'leaseNotFound',
  KVD_LEASE_EXISTS: 'leaseExists',
  // The cluster version is too old for the request.
  KVD_LEVEL_TOO_LOW: 'notCapable',
  KVD_UNAUTHENTICATED: 'invalidToken',
  // A membership change was rejected.
  KVD_MEMBERS_REFUSED: 'notEnoughMembers',
};

/**
 * Converts a kvd error to etcd's form. `userId` is the user that the client claimed to be. An unauthenticated client
 * without an auth token gets "user name is empty", because that error makes etcd's clients log in.
 */
export function statusOf(
  { code, message }: Pick<KvdError, 'code' | 'message'>,
  userId: TokenId,
): StatusError {
  if (code === 'KVD_FORBIDDEN') {
    const error = isOverQuota({ code, message })
      ? new StatusError(CODE.resourceExhausted, message, message)
      : status('permissionDenied', message);
    error.refusedUserId = userId;
    return error;
  }
  // A login would not help, so etcd's errors would mislead.
  if (reasonOf({ code, message }) === 'protected-mode')
    return new StatusError(CODE.unauthenticated, message, message);
  const refusal = code === 'KVD_UNAUTHENTICATED' ? message : null;
  if (code === 'KVD_UNAUTHENTICATED' && userId === NO_TOKEN) return status('userEmpty', refusal);
  const name = STATUS_BY_ERROR_CODE[code];
  if (name !== undefined) return status(name, refusal);
  return new StatusError(code === 'KVD_BAD_REQUEST' ? CODE.invalidArgument : CODE.unknown, message);
}

/** Converts any thrown error to the status that the client receives. */
export function asStatus(error: unknown, userId: TokenId = NO_TOKEN): StatusError {
  if (error instanceof StatusError) return error;
  if (error instanceof KvdError) return statusOf(error, userId);
  if (error instanceof ProtoError) return new StatusError(CODE.invalidArgument, error.message);
  return new StatusError(CODE.internal, messageOf(error));
}
