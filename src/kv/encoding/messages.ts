/**
 * The encoding of the Pub/Sub messages that a request publishes in a shard. They aren't part of the shard's state or of
 * the request's result. The shard's leader sends them to other nodes (bus/shard-messages.ts).
 *
 *   (u8 1 for a shard channel | u32 length + channel | u32 length + message)…
 */
import type { ByteReader, ByteWriter, LogIndex, Term } from '../../base/index.js';
import type { Arguments } from './arguments.js';

/** Where in a shard's log some messages were published. It is the same on every replica. */
export interface MessagePosition {
  readonly term: Term;
  readonly index: LogIndex;
  /** Counts the scripts in the entry that published something, from 0. */
  readonly ordinal: number;
}

/** Receives one script's messages once its request has taken effect. The listener may keep `messages`. */
export type MessageListener = (position: MessagePosition, messages: Uint8Array) => void;

/** The byte arrays are valid only during the call. */
export type MessageVisitor = (toShardChannel: boolean, channel: Uint8Array, message: Uint8Array) => void;

/** Appends a message, with the channel from argument 1 and the payload from argument 2. */
export function putMessage(w: ByteWriter, toShardChannel: boolean, args: Arguments): void {
  w.u8(toShardChannel ? 1 : 0);
  for (const index of [1, 2]) {
    w.u32(args.end(index) - args.start(index));
    w.bytes(args.bytes, args.start(index), args.end(index));
  }
}

/** @throws ShortBytesError */
export function readMessages(r: ByteReader, visit: MessageVisitor): void {
  while (r.remaining > 0) visit(r.u8() === 1, r.view(r.u32()), r.view(r.u32()));
}
