/**
 * Carries the keys that a script has used from a replica to the node of the script's client, for CLIENT TRACKING.
 *
 *   scriptKey   u64 client | u8 index in `KINDS` | for `wrote`: u64 afterVersion, u64 lastVersion | key
 *
 * A message is sent at once, so it arrives before any later change that the same node sends
 * (cluster/bus/key-changes.ts).
 *
 * A follower passes a script on to the leader if it reads an undeclared key for such a client. The key is tracked only
 * after the read, and by then a follower's node may have received its next change and ignored it. Other tracked reads
 * are safe at a follower: the key is tracked first, an invalidation waits for the replies to earlier reads, and a later
 * read's index covers the change.
 */
import { ByteReader, ByteWriter, type NodeId } from '../../../../foundation/base/index.js';
import { BusTopic, type MessageBus } from '../../../../cluster/bus/index.js';
import type { ScriptKeyUse } from '../../../../shard/kv/index.js';
import { nodeOfClient } from '../client-state.js';

const KINDS = ['read', 'readMany', 'wrote'] as const;

type Report = (client: number, use: ScriptKeyUse) => void;

/** Returns the function that this node's replicas call. `receive` gets the reports for this node's clients. */
export function forwardScriptKeys(bus: MessageBus, nodeId: NodeId, receive: Report): Report {
  bus.listen([BusTopic.scriptKey], {
    onMessage(_from, _topic, bytes, start, end) {
      const r = new ByteReader(bytes, start, end);
      receive(r.u64(), readUse(r));
    },
  });
  const w = new ByteWriter(64);
  return (client, use) => {
    const node = nodeOfClient(client);
    if (node === nodeId) return receive(client, use);
    if (!bus.isUp(node)) return;
    w.reset();
    w.u64(client);
    w.u8(KINDS.indexOf(use.kind));
    if (use.kind === 'wrote') {
      w.u64(use.afterVersion);
      w.u64(use.lastVersion);
    }
    if (use.kind !== 'readMany') w.bytes(use.key);
    bus.send(node, BusTopic.scriptKey, w.buffer, 0, w.length);
  };
}

function readUse(r: ByteReader): ScriptKeyUse {
  const kind = KINDS[r.u8()] ?? 'readMany';
  if (kind === 'wrote')
    return { kind, afterVersion: r.u64(), lastVersion: r.u64(), key: r.view(r.remaining) };
  return kind === 'read' ? { kind, key: r.view(r.remaining) } : { kind };
}
