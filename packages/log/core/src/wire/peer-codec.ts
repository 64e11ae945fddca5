/** Encodes and decodes the frames between replicas: the log's messages (peer-messages.ts), and those of its service. */
import {
  ADDRESS_BYTES_MAX,
  type Codec,
  type LogRequest,
  type LogResponse,
  MsgpackReader,
  MsgpackWriter,
  Union,
  type Variants,
} from '@kvd/protocol';
import type { ChosenEntry, WriteNumber } from '@kvd/paxos';
import { PAXOS_MESSAGES, REPLICA_MESSAGES, type PeerMessage } from './peer-messages.js';
import { forwardMessages } from './forward-messages.js';
import { valueBytesHint } from './log-codec.js';

/** An estimate of the size of a message without its payload, for sizing buffers. */
const OVERHEAD_BYTES = 160;
/** A message of this size gains nothing from sharing a frame with others. */
const LARGE_MESSAGE_BYTES_MIN = 64 * 1024;
/** Every message has one value between its type number and its fields: the write number. */
const WRITE_NUMBER_VALUE_COUNT = 1;

/** A message that one replica's service sends to another's. */
export interface ServiceMessage {
  readonly type: string;
}

/** About how many bytes a service's requests and responses take. */
interface SizeHints {
  requestBytesHint(request: LogRequest): number;
  responseBytesHint(response: LogResponse): number;
}

/** What a service adds to the protocol between replicas. */
export interface ServiceProtocol<Request, Response> extends SizeHints {
  readonly requestCodec: Codec<Request>;
  readonly responseCodec: Codec<Response>;
}

/** A received message, with the write number that it carried. */
export interface PeerEnvelope<Message> {
  readonly writeNumber: WriteNumber;
  readonly message: Message;
}

const sharedWriter = new MsgpackWriter();

export class PeerCodec<
  Request extends LogRequest = LogRequest,
  Response extends LogResponse = LogResponse,
  Own extends ServiceMessage = ServiceMessage,
> {
  private readonly messages: Union<ServiceMessage>;
  private readonly ownTypes: ReadonlySet<string>;

  /** @param ownMessages the service's messages. The type numbers 32, 33, and those from 64 on are reserved for them. */
  constructor(
    readonly protocol: ServiceProtocol<Request, Response>,
    ownMessages: Variants<Own>,
  ) {
    const forwarding = forwardMessages(protocol.requestCodec, protocol.responseCodec);
    const variants: object = { ...PAXOS_MESSAGES, ...REPLICA_MESSAGES, ...forwarding, ...ownMessages };
    this.messages = new Union('message', variants as Variants<ServiceMessage>, WRITE_NUMBER_VALUE_COUNT);
    this.ownTypes = new Set(Object.keys(ownMessages));
  }

  isLogMessage(message: ServiceMessage): message is PeerMessage {
    return !this.ownTypes.has(message.type);
  }

  /** Encodes one message, with `largeWriter` if it is large. A frame is the concatenation of several. */
  encode(
    writeNumber: number,
    message: PeerMessage<Request, Response> | Own,
    largeWriter = sharedWriter,
  ): Uint8Array {
    // No message of a service has one of the types that it knows.
    const bytes = bytesHint(message as PeerMessage, this.protocol);
    const writer = bytes >= LARGE_MESSAGE_BYTES_MIN ? largeWriter : sharedWriter;
    writer.begin(bytes);
    const fieldsCodec = this.messages.begin(writer, message);
    writer.uint(writeNumber);
    fieldsCodec.write(writer, message);
    return writer.finish();
  }

  /**
   * Reads a frame message by message, in order. Byte arrays in the messages are views on the frame.
   * @throws KvdError KVD_BAD_FRAME: the link must be closed; the messages before the bad one were delivered
   */
  decodeFrame(
    bytes: Uint8Array,
    onEnvelope: (envelope: PeerEnvelope<PeerMessage<Request, Response> | Own>) => void,
  ): void {
    const reader = new MsgpackReader(bytes);
    while (reader.remaining > 0) {
      const fieldsCodec = this.messages.readHead(reader);
      const writeNumber = reader.readUint('writeNumber');
      onEnvelope({ writeNumber, message: fieldsCodec.read(reader) as PeerMessage<Request, Response> | Own });
    }
  }
}

/** About how many bytes a message takes. */
function bytesHint(message: PeerMessage, protocol: SizeHints): number {
  switch (message.type) {
    case 'accept':
      return OVERHEAD_BYTES + valueBytesHint(message.value);
    case 'promise':
      return entriesBytesHint(message.accepted);
    case 'chosen':
      return entriesBytesHint(message.entries);
    case 'repair-reply':
      return entriesBytesHint(message.copies.map(({ entry }) => entry));
    case 'forward':
    case 'forward-asked':
      return OVERHEAD_BYTES + protocol.requestBytesHint(message.request);
    case 'forward-answer':
      return OVERHEAD_BYTES + protocol.responseBytesHint(message.response);
    case 'owner-message':
      return OVERHEAD_BYTES + message.body.length;
    case 'snapshot-chunk':
      return OVERHEAD_BYTES + message.records.length + message.configurations.length * ADDRESS_BYTES_MAX;
    default:
      return OVERHEAD_BYTES;
  }
}

function entriesBytesHint(entries: readonly ChosenEntry[]): number {
  let bytes = OVERHEAD_BYTES;
  for (const entry of entries) bytes += valueBytesHint(entry.value);
  return bytes;
}
