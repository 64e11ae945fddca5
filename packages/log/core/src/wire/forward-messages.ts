/** The messages with which replicas forward a service's requests to the leader, and return its responses. */
import { type Codec, KvdError, type OneOf, codec, identifier, uint } from '@kvd/protocol';
import { ballotCodec as ballot } from './log-codec.js';

const forwardId = uint('forward id');

/** The messages as `name: [type number, fields]`. The return type is inferred, because ForwardMessage is derived from it. */
export function forwardMessages<Request, Response>(requestCodec: Codec<Request>, response: Codec<Response>) {
  const request = blamingPeer(requestCodec);
  return {
    /** A request that is forwarded to the leader. The leader forwards it no further. */
    forward: [15, { forwardId, request }],
    // The number 16 is no longer used.
    /** Like `forward`, plus the id of the request's sender, which is opaque to the log. */
    'forward-asked': [22, { forwardId, senderId: identifier('sender id'), request }],
    /**
     * The response to a forwarded request, with the leader's progress. The receiver relays the response only after it
     * has applied the slots that the response depends on.
     */
    'forward-answer': [
      26,
      {
        forwardId,
        response,
        /**
         * The ballot at which the sender leads. The receiver's entries of this ballot through `appliedThrough` are
         * chosen, because a ballot has one value for each slot (S4). Counter 0 means that the sender no longer leads, so
         * the receiver can conclude nothing.
         */
        ballot,
        /** The sender's applied slot when it responded. All slots through this one are chosen. */
        appliedThrough: uint('applied through'),
      },
    ],
  } as const;
}

export type ForwardMessage<Request, Response> = OneOf<ReturnType<typeof forwardMessages<Request, Response>>>;

/** The forwarding replica has already validated the request, so a bad one is the peer's fault, not the client's. */
function blamingPeer<Request>(requestCodec: Codec<Request>): Codec<Request> {
  return codec(
    (out, request) => requestCodec.write(out, request),
    (reader) => {
      try {
        return requestCodec.read(reader);
      } catch (error) {
        if (error instanceof KvdError && error.code !== 'KVD_BAD_FRAME')
          return reader.refuse(`forward: ${error.message}`);
        throw error;
      }
    },
  );
}
