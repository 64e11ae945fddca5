/** Fuzzes the decoders of peer frames with random and corrupted input. */
import { KvdError } from '@kvd/store-protocol';
import { decodePeerHello, encodePeerHello } from '@kvd/log-core';
import { fuzz, sample } from '../../../common/store-protocol/test/fuzzer.js';
import { decodePeerFrame, encodePeerMessage } from '../src/peer-protocol.js';
import * as gen from './wire-arbitraries.js';

const ignore = (): void => {};

fuzz({
  name: 'frames of peers',
  valid: [
    ...(await sample(gen.peerHello)).map(encodePeerHello),
    ...(await sample(gen.peerMessage)).map((message) => encodePeerMessage(9, message)),
  ],
  decoders: [
    (frame) => decodePeerFrame(frame, ignore),
    (frame) => decodePeerFrame(frame, ignore),
    (frame) => void decodePeerHello(frame),
  ],
  isRefusal: (error) => error instanceof KvdError,
});
