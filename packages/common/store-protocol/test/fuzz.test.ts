/** Fuzzes the decoders of client and server frames with random and corrupted input. */
import { KvdError } from '@kvd/protocol';
import {
  decodeClientFrame,
  decodeServerFrame,
  encodeClientHello,
  encodeRequest,
  encodeResponse,
  encodeUnwatch,
  encodeWatch,
  encodeWatchMessage,
} from '../src/requests/frame-codec.js';
import * as gen from './arbitraries.js';
import { fuzz, sample } from './fuzzer.js';

const ignore = (): void => {};
const clientFrames = {
  onHello: ignore,
  onRequest: ignore,
  onInvalidRequest: ignore,
  onInvalidWatch: ignore,
  onWatch: ignore,
  onUnwatch: ignore,
};
const serverFrames = { onWelcome: ignore, onResponse: ignore, onWatchMessage: ignore };

fuzz({
  name: 'frames of clients and of their replicas',
  valid: [
    ...(await sample(gen.clientHello)).map(encodeClientHello),
    ...(await sample(gen.request)).map((request) => encodeRequest(9, request)),
    ...(await sample(gen.response)).map((response) => encodeResponse(9, response)),
    ...(await sample(gen.watchRequest)).map((request) => encodeWatch(9, request)),
    ...(await sample(gen.watchMessage)).map((message) => encodeWatchMessage(9, message)),
    encodeUnwatch(9),
  ],
  decoders: [
    (frame) => decodeClientFrame(frame, clientFrames),
    (frame) => decodeServerFrame(frame, serverFrames),
  ],
  isRefusal: (error) => error instanceof KvdError,
});
