/** The protocol between kvd's replicas: that of the log, with the requests of kvd's clients and the messages of a purge. */
import type * as log from '@kvd/log-core';
import {
  message as truncatedText,
  type Request,
  requestBytesHint,
  requestCodec,
  type Response,
  responseBytesHint,
  responseCodec,
  type OneOf,
  list,
  uint,
} from '@kvd/store-protocol';
import { PeerCodec } from '@kvd/log-core';

const PURGE_TEXT_BYTES_MAX = 256;
/** The most quarantined directories that a replica names in its purge status. */
export const QUARANTINED_MAX = 16;

const PURGE_MESSAGES = {
  /** Asks a replica to purge the erasures through `erasureId`, and its log through `slot`. 0 asks only for its status. */
  purge: [32, { erasureId: uint('erasure id'), slot: uint('slot') }],
  /** The response to `purge`. `PurgeProgress` in @kvd/store-protocol describes the fields. */
  'purge-status': [
    33,
    {
      purgedThrough: uint('purged through'),
      waitingFor: truncatedText('purge status', PURGE_TEXT_BYTES_MAX),
      quarantined: list(
        'quarantined directories',
        QUARANTINED_MAX,
        truncatedText('directory', PURGE_TEXT_BYTES_MAX),
      ),
    },
  ],
} as const;

type PurgeMessage = OneOf<typeof PURGE_MESSAGES>;
export type PeerMessage = log.PeerMessage<Request, Response> | PurgeMessage;
export type MessageOf<Type extends PeerMessage['type']> = Extract<PeerMessage, { readonly type: Type }>;

export const kvPeerCodec = new PeerCodec<Request, Response, PurgeMessage>(
  { requestCodec, responseCodec, requestBytesHint, responseBytesHint },
  PURGE_MESSAGES,
);
export const encodePeerMessage = kvPeerCodec.encode.bind(kvPeerCodec);
export const decodePeerFrame = kvPeerCodec.decodeFrame.bind(kvPeerCodec);
