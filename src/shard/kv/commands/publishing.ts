/**
 * The internal command that stands for a PUBLISH in a transaction, so that the message takes its place in the shard's log
 * (docs/design/reads.md#messages-from-shards).
 *
 *   publish-with key messages
 *
 * `messages` is encoded as in shard/protocol/messages.ts. The key is one that the transaction writes. The command
 * follows that key if it moves to another shard, and doesn't read it.
 */
import { ByteReader, copyBytes, type ByteWriter } from '../../../foundation/base/index.js';
import { beginCall, putOk, putValue, readReceipts } from '../../protocol/index.js';
import type { CommandContext } from './command-context.js';
import { key, type CommandDefinition } from './command.js';

const PUBLISH_WITH = { id: 410, isWrite: false };

export function encodePublishWith(w: ByteWriter, writtenKey: Uint8Array, messages: Uint8Array): void {
  beginCall(w, PUBLISH_WITH);
  putValue(w, writtenKey);
  putValue(w, messages);
}

function runPublishWith(c: CommandContext): void {
  const { args, state } = c;
  c.find(1);
  // A request that only reads runs on a single replica, and has no position in the log.
  if (state.canRollBack) {
    state.work.retain(args.end(2) - args.start(2));
    const messages = copyBytes(args.bytes, args.start(2), args.end(2));
    // Malformed messages must fail here, and not on the nodes that receive them.
    readReceipts(new ByteReader(messages));
    state.messages.push(messages);
  }
  putOk(c.out);
}

export const PUBLISH_WITH_COMMAND: CommandDefinition = {
  id: PUBLISH_WITH.id,
  name: 'publish-with',
  isInternal: true,
  arity: 3,
  flags: ['readonly'],
  keys: [key(1, 'RO')],
  group: 'generic',
  since: '1.0.0',
  summary: 'KEY MESSAGES: publish messages once the enclosing transaction has taken effect',
  run: runPublishWith,
};
