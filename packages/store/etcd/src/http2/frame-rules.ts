/**
 * Validation rules that apply to every HTTP/2 frame from a client, regardless of the state of its stream (RFC 9113, 6).
 */
import { ERROR, FLAG, FRAME, Http2Error, SETTING } from './frames.js';

/** The largest flow-control window. Also used as a mask for the low 31 bits of a field, such as a stream id. */
export const WINDOW_MAX = 2 ** 31 - 1;
/** The initial maximum frame size of both endpoints. */
export const FRAME_BYTES_MAX = 16_384;
/** The highest value to which SETTINGS_MAX_FRAME_SIZE may raise the maximum frame size. */
const FRAME_BYTES_LIMIT = 2 ** 24 - 1;
const PRIORITY_BYTES = 5;
/** One setting is a 2-byte id followed by a 4-byte value. */
const SETTING_BYTES = 6;

/** Frames that belong to the connection. They are on stream 0, and all others are not. */
const CONNECTION_FRAMES: ReadonlySet<number> = new Set([FRAME.settings, FRAME.ping, FRAME.goAway]);
const CONNECTION_OR_STREAM_FRAMES: ReadonlySet<number> = new Set([FRAME.window]);
/** The payload lengths of the frame types that have a fixed length. */
const FIXED_LENGTHS: ReadonlyMap<number, number> = new Map([
  [FRAME.priority, PRIORITY_BYTES],
  [FRAME.reset, 4],
  [FRAME.ping, 8],
  [FRAME.window, 4],
]);

/** @throws Http2Error */
export function checkFrame(type: number, flags: number, stream: number, payload: Buffer): void {
  // Unknown frame types are ignored.
  if (type > FRAME.continuation) return;
  if (type === FRAME.push) throw new Http2Error(ERROR.protocol, 'PUSH_PROMISE frame from a client');
  if (!isAllowedOnStream(type, stream))
    throw new Http2Error(ERROR.protocol, `a frame of type ${type} is not allowed on stream ${stream}`);
  const isSettingsAck = type === FRAME.settings && (flags & FLAG.ack) !== 0;
  const requiredLength = isSettingsAck ? 0 : FIXED_LENGTHS.get(type);
  if (requiredLength !== undefined && payload.length !== requiredLength)
    throw new Http2Error(ERROR.frameSize, `a frame of type ${type} has an invalid length`);
  if (type === FRAME.priority) checkPriority(stream, payload);
}

function isAllowedOnStream(type: number, stream: number): boolean {
  if (CONNECTION_OR_STREAM_FRAMES.has(type)) return true;
  return CONNECTION_FRAMES.has(type) ? stream === 0 : stream !== 0;
}

/** Returns the headers of a frame without padding and priority. @throws Http2Error */
export function headersIn(flags: number, stream: number, payload: Buffer): Buffer {
  const unpadded = withoutPadding(flags, payload);
  if ((flags & FLAG.priority) === 0) return unpadded;
  if (unpadded.length < PRIORITY_BYTES)
    throw new Http2Error(ERROR.frameSize, 'priority fields must have 5 bytes');
  checkPriority(stream, unpadded);
  return unpadded.subarray(PRIORITY_BYTES);
}

/** Priorities are not used, but must be valid. */
function checkPriority(stream: number, payload: Buffer): void {
  const parentStream = payload.readUInt32BE() & WINDOW_MAX;
  if (parentStream === stream) throw new Http2Error(ERROR.protocol, 'a stream depends on itself');
}

/** @throws Http2Error */
export function withoutPadding(flags: number, payload: Buffer): Buffer {
  if ((flags & FLAG.padded) === 0) return payload;
  const padding = payload[0] ?? 0;
  if (padding >= payload.length) throw new Http2Error(ERROR.protocol, 'a frame has more padding than bytes');
  return payload.subarray(1, payload.length - padding);
}

/** Returns each setting with its value. @throws Http2Error */
export function settingsIn(payload: Buffer): readonly (readonly [number, number])[] {
  if (payload.length % SETTING_BYTES !== 0)
    throw new Http2Error(ERROR.frameSize, 'SETTINGS length must be a multiple of 6');
  const settings: (readonly [number, number])[] = [];
  for (let at = 0; at < payload.length; at += SETTING_BYTES) {
    const setting = payload.readUInt16BE(at);
    const value = payload.readUInt32BE(at + 2);
    if (setting === SETTING.push && value > 1)
      throw new Http2Error(ERROR.protocol, 'SETTINGS_ENABLE_PUSH must be 0 or 1');
    if (setting === SETTING.initialWindow && value > WINDOW_MAX)
      throw new Http2Error(ERROR.flowControl, 'flow-control window overflow');
    if (setting === SETTING.maxFrame && (value < FRAME_BYTES_MAX || value > FRAME_BYTES_LIMIT))
      throw new Http2Error(ERROR.protocol, 'SETTINGS_MAX_FRAME_SIZE is out of range');
    settings.push([setting, value]);
  }
  return settings;
}
