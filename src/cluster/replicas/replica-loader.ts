/** Loads the replicas that the log store recovered, each with its group's state machine and the node's cold tier. */
import {
  META_GROUP,
  NO_SLOTS,
  NO_WALL_OFFSET,
  type Fatal,
  type GroupId,
  type VersionRange,
} from '../../foundation/base/index.js';
import type { Halt, Machine, Replica } from '../../replication/group/index.js';
import type { Host } from '../../replication/host/index.js';
import { APPLY_VALUE_BYTES_MAX } from '../../shard/protocol/index.js';
import { SHARED_ARENAS, type ColdTierDeps } from '../../shard/store/index.js';
import { SLICE_STEPS } from '../../shard/compute/index.js';
import type { FeedLimits, Kv, KvOptions } from '../../shard/kv/index.js';
import { isRetired, MetaMachine, type MetaState } from '../meta/index.js';
import {
  feedBytesMax,
  memoryPlan,
  tailBytesMax,
  type NodeSettings,
} from '../../foundation/settings/index.js';
import {
  BufferedColdStore,
  encryptColdDisk,
  type CheckpointStore,
  type Keyring,
  type RecoveredGroup,
} from '../../replication/storage/index.js';
import type { Entropy, Logger, NodePorts } from '../../foundation/ports/index.js';
import type { createRaft } from '../../replication/raft/index.js';
import type { ClusterView } from '../membership/index.js';
import type { Memory } from './memory.js';
import { checkpointLimits, recoverEach, recoverGroup } from './recovery.js';

export interface ReplicaLoaderDeps {
  readonly settings: NodeSettings;
  /** The cluster versions that this build supports. */
  readonly versions: VersionRange;
  readonly checkpoints: CheckpointStore;
  readonly createRaft: typeof createRaft;
  readonly createKv: (options: KvOptions) => Kv;
  readonly entropy: Entropy;
  /** Random for every start. */
  readonly seed: number;
  readonly logger: Logger;
  readonly host: Host;
  readonly view: ClusterView;
  readonly memory: Memory;
  /** Deletes a retired shard's replica instead of loading it. */
  readonly deleteRetired: (group: GroupId) => void;
  readonly haltOf: (recovered: RecoveredGroup) => Halt | null;
}

export class ReplicaLoader {
  private isStopped = false;
  /** The state machines that the host doesn't have yet. */
  private readonly loading = new Map<GroupId, Machine>();

  constructor(private readonly deps: ReplicaLoaderDeps) {}

  /**
   * All shards share the memory for change feeds and recent log entries, so each gets less as shards are added. The
   * settings may have changed too.
   */
  onMap(): void {
    for (const replica of this.deps.host.all()) this.resize(replica);
  }

  /** `done` isn't called if the node stops in the meantime. */
  loadAll(groups: readonly RecoveredGroup[], done: () => void): void {
    const loadNext = (group: RecoveredGroup, next: () => void): void => {
      if (!this.isStopped) this.loadKnown(group, next);
    };
    for (const group of groups) this.expect(group);
    SHARED_ARENAS.growInBulk(true);
    recoverEach(groups, loadNext, () => {
      SHARED_ARENAS.growInBulk(false);
      if (!this.isStopped) done();
    });
  }

  load(recovered: RecoveredGroup, done: () => void): void {
    const { host, view, checkpoints, createRaft, entropy, logger, settings } = this.deps;
    const machineOf = (group: GroupId): Machine => {
      const machine = createStateMachine(group, this.deps);
      this.loading.set(group, machine);
      return machine;
    };
    this.expect(recovered);
    const groupsHere = view.state.shards.length + 1;
    const deps = { host, checkpoints, createRaft, machineOf, entropy, logger, settings, groupsHere };
    recoverGroup({ ...deps, halt: this.deps.haltOf(recovered) }, recovered, () => {
      this.loading.delete(recovered.group);
      // The map may have changed while the checkpoint was read.
      const replica = host.replica(recovered.group);
      if (replica !== null) this.resize(replica);
      done();
    });
  }

  private expect({ group, checkpoints: [newest] }: RecoveredGroup): void {
    const { host } = this.deps;
    host.loading.expect(group, newest !== undefined, host.store.logBytes(group, newest?.index));
  }

  private resize({ group, raft, checkpoints }: Replica): void {
    const { settings, view } = this.deps;
    raft.limitTail(tailBytesMax(memoryPlan(settings.memory.max), view.state.shards.length + 1));
    checkpoints.setLimits(checkpointLimits(settings, group, view.state.shards.length + 1));
    this.deps.host.shard(group)?.kv.feed.resize(feedLimits(this.deps));
  }

  stop(): void {
    this.isStopped = true;
    SHARED_ARENAS.growInBulk(false);
  }

  /** Frees the memory of all state machines. None of them may be used afterward. */
  closeAll(): void {
    this.stop();
    for (const machine of this.loading.values()) machine.close();
    for (const { machine } of this.deps.host.all()) machine.close();
  }

  /**
   * Loads a replica if its id is known. If the log record with the id is corrupt, the id comes from the cluster state.
   */
  private loadKnown(recovered: RecoveredGroup, next: () => void): void {
    const { host, view, logger } = this.deps;
    const { group } = recovered;
    if (isRetired(view.state, group)) {
      host.loading.forget(group);
      this.deps.deleteRetired(group);
      return next();
    }
    const own = view.replicasOf(group).find(({ node }) => node === host.nodeId);
    const replica = recovered.replica === 0 ? (own?.replica ?? 0) : recovered.replica;
    if (replica !== 0) {
      this.load({ ...recovered, replica }, next);
      return;
    }
    // The next message from the group's leader contains the id. This node then asks for the replica to be replaced,
    // because part of its log is lost.
    logger.warn('skipping a replica whose id is unknown', { group });
    host.loading.forget(group);
    next();
  }
}

// ---- state machines ---------------------------------------------------------------------------------------------
//
// Creates a replica's state machine, for either the meta group or a shard.

function createStateMachine(group: GroupId, deps: ReplicaLoaderDeps): Machine {
  const { view, memory, createKv, versions } = deps;
  if (group === META_GROUP) return new MetaReplicaMachine((state) => view.update(state));
  const { shards } = view.state;
  const shard = shards.find(({ id }) => id === group);
  const initialClusterVersion = shard?.initialClusterVersion ?? versions.min;
  const { firstSlot, lastSlot } = shard?.initialSlots ?? shard ?? NO_SLOTS;
  const kv = createKv({
    hashSeed: hashSeed(view.state),
    valueBytesMax: APPLY_VALUE_BYTES_MAX,
    firstSlot,
    lastSlot,
    initialClusterVersion,
    versions,
    sliceSteps: SLICE_STEPS,
    skippedIn: view.skippedIn(group),
    feed: feedLimits(deps),
    readSalt: fnv(deps.seed, String(group)),
  });
  memory.configure(kv);
  return kv;
}

function feedLimits({ settings: { memory, feed, internal }, view }: ReplicaLoaderDeps): FeedLimits {
  const bytesMax = feedBytesMax(memoryPlan(memory.max), view.state.shards.length, feed.bytesMax);
  return { bytesMax, eventsMax: internal.feedEventsMax };
}

/**
 * The seed of the shards' hash function. All shards in a cluster share it, so that keys can move between them, but it
 * differs between clusters. A client that knew the seed could send keys that all collide. The cluster id isn't secret,
 * so the seed also includes the first node's random instance id, which only nodes know. That id stays in the meta
 * group's state after the node leaves.
 */
export function hashSeed({ clusterId, nodes }: Pick<MetaState, 'clusterId' | 'nodes'>): number {
  const low = fnv(0x811c9dc5, clusterId);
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

/** The meta group's state machine, as its replica sees it. Nothing in it expires or pauses. */
class MetaReplicaMachine extends MetaMachine implements Machine {
  readonly runningPosition = -1;
  readonly requestMemoryBytes = 0;
  readonly wallOffset = NO_WALL_OFFSET;
  aheadOfWallMs = 0;

  nextDueMs(): number {
    return Infinity;
  }

  close(): void {}
}

// ---- cold tier --------------------------------------------------------------------------------------------------
//
// Opens the cold tier that all shards of a node share (docs/design/storage.md#cold-tier).

export interface NodeColdTier extends ColdTierDeps {
  readonly store: BufferedColdStore;
}

/** Deletes files left by an earlier process, so the caller must hold the data directory's lock. */
export function openColdTier(
  ports: NodePorts,
  dataDirectory: string,
  keyring: Keyring | null,
  fatal: Fatal,
): NodeColdTier {
  const { crc32, timers, metrics } = ports;
  const { trace } = ports.logger.child({ component: 'storage' });
  const opened = ports.openColdDisk(`${dataDirectory}/cold`);
  const disk = keyring === null ? opened : encryptColdDisk(opened, keyring.data, timers);
  return {
    store: new BufferedColdStore({ disk, crc32, timers, metrics, fatal, trace }),
    counters: {
      hits: metrics.counter('cold_hits_total', 'Reads on this node that found their key in the cold tier'),
      demoted: metrics.counter('cold_demoted_total', 'Items moved from memory to the cold tier on this node'),
      promoted: metrics.counter(
        'cold_promoted_total',
        'Items moved from the cold tier back into memory on this node',
      ),
    },
  };
}
