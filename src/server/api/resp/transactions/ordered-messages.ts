/**
 * Adds a transaction's PUBLISH commands to the transaction itself, so that the shard's leader sends their messages in the
 * order of the writes (docs/design/reads.md#messages-from-shards). They remain late commands (late-commands.ts),
 * but then only find out how many clients got each message.
 *
 * Each node counts a message's receivers under its random receipt, and the client's node collects the counts through
 * the leader. If the leader fails in between, the count may be too low.
 */
import { ByteWriter, copyBytes, type Slot } from '../../../../foundation/base/index.js';
import { ACROSS_SHARDS } from '../../../gateway/port.js';
import { encodePublishWith } from '../../../../shard/kv/index.js';
import {
  KEY_BYTES_MAX,
  lengthOf,
  putDatabase,
  putMessage,
  type Arguments,
} from '../../../../shard/protocol/index.js';
import type { LateCommand } from './late-commands.js';
import type { QueuedCommands } from './client-transaction.js';
import type { TransactionServer } from './queued-context.js';

/** A transaction that publishes more than this leaves its messages to the late commands. */
const MESSAGES_MAX = 1024;
const MESSAGES_BYTES_MAX = 1024 * 1024;

/** A key that a transaction writes. */
export interface WrittenKey {
  readonly database: number;
  readonly key: Uint8Array;
}

/** Returns null unless argument `at` can route a command. A script's empty keys can't, because shards ignore them. */
export function writtenKeyOf(database: number, args: Arguments, at: number): WrittenKey | null {
  const isUsable = at > 0 && lengthOf(args, at) > 0 && lengthOf(args, at) <= KEY_BYTES_MAX;
  return isUsable ? { database, key: copyBytes(args.bytes, args.start(at), args.end(at)) } : null;
}

/**
 * Returns the command to append to a transaction that runs in the shard of `slot`, and the receipt of each late command.
 * Returns null if the late commands must publish the messages themselves.
 */
export function orderMessages(
  { gateway, entropy, shardMessages }: TransactionServer,
  slot: Slot,
  { database, key }: WrittenKey,
  late: readonly LateCommand[],
  args: QueuedCommands,
): { readonly command: Uint8Array; readonly receipts: readonly number[] } | null {
  // Another late command, such as SUBSCRIBE, may have to run before a PUBLISH.
  if (
    !shardMessages.isWanted ||
    late.length > MESSAGES_MAX ||
    !late.every(({ spec }) => spec.node?.publishes)
  )
    return null;
  if (
    slot === ACROSS_SHARDS ||
    gateway.commonSlot(slot, gateway.placements.slotOf(database, key)) === ACROSS_SHARDS
  )
    return null;
  const messages = new ByteWriter(64);
  const receipts: number[] = [];
  for (const { spec, position } of late) {
    args.moveTo(position);
    if (lengthOf(args, 1) > KEY_BYTES_MAX || messages.length + lengthOf(args, 2) > MESSAGES_BYTES_MAX)
      return null;
    const receipt = (entropy.u32() >>> 12) * 2 ** 32 + entropy.u32() + 1;
    putMessage(messages, spec.name === 'spublish', args, receipt);
    receipts.push(receipt);
  }
  const w = new ByteWriter(32 + key.length + messages.length);
  encodePublishWith(w, key, messages.view());
  putDatabase(w.buffer, 0, database);
  return { command: w.view(), receipts };
}
