/** Creates the state machine of a replica: that of the meta group, or that of a shard. */
import { META_GROUP, type GroupId, type ByteWriter } from '../../base/index.js';
import type { Machine } from '../../group/index.js';
import { APPLY_VALUE_BYTES_MAX, putFailed, SLICE_STEPS } from '../../kv/index.js';
import { type MetaState, MetaMachine } from '../../meta/index.js';
import { feedBytesMax, memoryPlan } from '../../settings/index.js';
import type { ClusterView } from '../cluster/cluster-view.js';
import type { ClusterNodeOptions } from '../cluster-node-options.js';
import type { Memory } from './memory.js';

const NONE_SKIPPED: readonly number[] = [];

export function createStateMachine(
  group: GroupId,
  options: Pick<ClusterNodeOptions, 'cold' | 'createKv' | 'scripts' | 'settings' | 'versions'>,
  view: ClusterView,
  memory: Memory,
): Machine {
  if (group === META_GROUP) return new MetaReplicaMachine((state) => view.update(state));
  const { cold, createKv, scripts, settings, versions } = options;
  const { shards } = view.state;
  const shard = shards.find(({ id }) => id === group);
  const initialClusterVersion = shard?.initialClusterVersion ?? versions.min;
  const kv = createKv({
    hashSeed: hashSeed(view.state, group),
    valueBytesMax: APPLY_VALUE_BYTES_MAX,
    firstSlot: shard?.firstSlot ?? 0,
    lastSlot: shard?.lastSlot ?? 0,
    initialClusterVersion,
    versions,
    scripts,
    cold,
    sliceSteps: SLICE_STEPS,
    skippedIn: (index, term) =>
      view.state.skipped
        ?.filter((one) => one.index === index && one.group === group && one.term === term)
        .map(({ position }) => position) ?? NONE_SKIPPED,
    feed: {
      bytesMax: feedBytesMax(memoryPlan(settings.memory.max), shards.length, settings.feed.bytesMax),
      eventsMax: settings.feed.eventsMax,
    },
  });
  memory.configure(kv);
  return kv;
}

/**
 * The seed of a shard's hash function. It is equal on all replicas of the shard, and different in each cluster. A client that
 * knows the seed could send keys that all collide. The cluster's id is no secret, so it also uses the instance id that the
 * first node drew, which only nodes know. It stays in the meta group's state when that node leaves.
 */
export function hashSeed(
  { clusterId, nodes }: Pick<MetaState, 'clusterId' | 'nodes'>,
  group: GroupId,
): number {
  const low = fnv(0x811c9dc5 ^ group, clusterId);
  const secret = nodes.find(({ id }) => id === 1)?.instanceId ?? '';
  const high = fnv(low, secret);
  return (high % 2 ** 21) * 2 ** 32 + fnv(high, secret);
}

/** FNV-1a over the characters of the text. */
function fnv(seed: number, text: string): number {
  let h = seed;
  for (let i = 0; i < text.length; i++) h = Math.imul(h ^ text.charCodeAt(i), 0x01000193);
  return h >>> 0;
}

/** The state machine of the meta group with what a replica needs besides: no item expires, and no command reads from it. */
export class MetaReplicaMachine extends MetaMachine implements Machine {
  read(_bytes: Uint8Array, _start: number, _end: number, _nowMs: number, out: ByteWriter): 'done' {
    putFailed(out, 'INVALID_ARGUMENT', 'the meta group holds no keys', 0);
    return 'done';
  }

  readAt(_bytes: Uint8Array, _start: number, _end: number, _stampMs: number, out: ByteWriter): 'done' {
    return this.read(_bytes, _start, _end, _stampMs, out);
  }

  nextDueMs(): number {
    return Infinity;
  }

  encodeReap(): number {
    return 0;
  }
}
