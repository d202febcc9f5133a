/**
 * The encoding of the Pub/Sub messages that a request publishes in a shard. They aren't part of the shard's state or of
 * the request's result. The shard's leader sends them to other nodes (bus/shard-messages.ts).
 *
 *   (u8 flags | [u64 receipt] | u32 length + channel | u32 length + message)…
 *
 * A receipt is a random number by which the publisher's node later asks how many clients got the message.
 */
import type { ByteReader, ByteWriter, LogIndex, Term } from '../../base/index.js';
import type { Arguments } from './arguments.js';

const Flag = { shardChannel: 1, receipt: 2 } as const;

/** Where in a shard's log some messages were published. It is the same on every replica. */
export interface MessagePosition {
  readonly term: Term;
  readonly index: LogIndex;
  /** Counts the scripts and transactions in the entry that published something, from 0. */
  readonly ordinal: number;
}

/** Receives a script's or transaction's messages once the request has taken effect. The listener may keep `messages`. */
export type MessageListener = (position: MessagePosition, messages: Uint8Array) => void;

/** The byte arrays are valid only during the call. `receipt` is 0 if the message has none. */
export type MessageVisitor = (
  toShardChannel: boolean,
  channel: Uint8Array,
  message: Uint8Array,
  receipt: number,
) => void;

/** Appends a message, with the channel from argument 1 and the payload from argument 2. */
export function putMessage(w: ByteWriter, toShardChannel: boolean, args: Arguments, receipt = 0): void {
  w.u8((toShardChannel ? Flag.shardChannel : 0) | (receipt === 0 ? 0 : Flag.receipt));
  if (receipt !== 0) w.u64(receipt);
  for (const index of [1, 2]) {
    w.u32(args.end(index) - args.start(index));
    w.bytes(args.bytes, args.start(index), args.end(index));
  }
}

/** @throws ShortBytesError */
export function readMessages(r: ByteReader, visit: MessageVisitor): void {
  while (r.remaining > 0) {
    const flags = r.u8();
    const receipt = (flags & Flag.receipt) === 0 ? 0 : r.u64();
    visit((flags & Flag.shardChannel) !== 0, r.view(r.u32()), r.view(r.u32()), receipt);
  }
}
