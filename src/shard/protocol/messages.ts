/**
 * The encoding of the Pub/Sub messages that a request publishes in a shard. They aren't part of the shard's state or of
 * the request's result. The shard's leader sends them to other nodes (cluster/bus/shard-messages.ts).
 *
 *   (u8 flags | [u64 receipt] | u32 length + channel | u32 length + message)…
 *
 * A receipt is a random number by which the publisher's node later asks how many clients got the message.
 */
import type { ByteReader, ByteWriter } from '../../foundation/base/index.js';
import type { Arguments } from './arguments.js';

const Flag = { shardChannel: 1, receipt: 2 } as const;

/** A script's messages are divided into batches. A batch ends once it has this size. */
export const MESSAGE_BATCH_BYTES = 1024 * 1024;

/**
 * Receives a batch of messages once its request has taken effect. The listener may keep `messages`. A shard's batches have
 * consecutive numbers from 1, which are the same on every replica.
 */
export type MessageListener = (number: number, messages: Uint8Array) => void;

export interface PublishedMessage {
  readonly toShardChannel: boolean;
  /** 0 if the message has none. */
  readonly receipt: number;
  readonly channel: Uint8Array;
  readonly message: Uint8Array;
}

/** Appends a message, with the channel from argument 1 and the payload from argument 2. */
export function putMessage(w: ByteWriter, toShardChannel: boolean, args: Arguments, receipt = 0): void {
  w.u8((toShardChannel ? Flag.shardChannel : 0) | (receipt === 0 ? 0 : Flag.receipt));
  if (receipt !== 0) w.u64(receipt);
  for (const index of [1, 2]) {
    w.u32(args.end(index) - args.start(index));
    w.bytes(args.bytes, args.start(index), args.end(index));
  }
}

/**
 * Reads the next message, as views of the reader's bytes.
 * @throws ShortBytesError
 */
export function readMessage(r: ByteReader): PublishedMessage {
  const flags = r.u8();
  const receipt = (flags & Flag.receipt) === 0 ? 0 : r.u64();
  return {
    toShardChannel: (flags & Flag.shardChannel) !== 0,
    receipt,
    channel: r.view(r.u32()),
    message: r.view(r.u32()),
  };
}

/**
 * Checks all messages, and returns their receipts.
 * @throws ShortBytesError
 */
export function readReceipts(r: ByteReader): number[] {
  const receipts: number[] = [];
  while (r.remaining > 0) {
    if ((r.u8() & Flag.receipt) !== 0) receipts.push(r.u64());
    r.skip(r.u32());
    r.skip(r.u32());
  }
  return receipts.filter((receipt) => receipt !== 0);
}
