/**
 * Derives a run's configuration from its seed (swarm testing). Each seed has its own cluster size, clients, network,
 * clocks, limits, fault kinds and fault rate. Disabling some fault kinds lets the others go deeper, and exposes bugs
 * that a mix of everything would hide. The configuration is printed with the seed.
 */
import type { Prng } from '../../../src/foundation/base/index.js';
import {
  DAMAGE_KINDS,
  FAULT_KINDS,
  SLOT_MIGRATION_KINDS,
  LATE_KINDS,
  SHARED_CLOCK_KINDS,
  SLOW_KINDS,
  type FaultKind,
} from '../faults/fault-plan.js';
import type { SimNetworkOptions } from '../world/network.js';

export interface Swarm {
  readonly nodes: number;
  readonly shards: number;
  readonly replicas: number;
  /** See `ClusterOptions`. */
  readonly zones?: number;
  readonly clients: ClientCounts;
  /** The number of additional clients that send transactions. */
  readonly transactionClients: number;
  /** Whether an additional client changes prefix rules and writes to the keys that they cover. */
  readonly hasRules: boolean;
  /** Whether a rule allows all keys to move to disk, and leaves enough memory for only a few. */
  readonly hasTier: boolean;
  /** Whether all keys have an ordered index, as do half of the rules of `hasRules`. Off by default. */
  readonly hasIndexes?: boolean;
  /** Whether requests pause, at different points on each node, and have small budgets (pausing-node.ts). */
  readonly hasPauses: boolean;
  /** Whether additional clients send hostile scripts and transactions. Implies `hasPauses`. */
  readonly hasHostileClients: boolean;
  /** Whether additional clients use lists, hashes, sets, sorted sets and streams. */
  readonly hasCollections: boolean;
  /** Whether additional clients send cross-shard transactions. */
  readonly hasCrossShardClients: boolean;
  /** Whether there are enough of those clients on one node to fill batches. */
  readonly hasCrossShardCrowd?: boolean;
  /** Whether `erase.withinMs` is a few seconds until the faults end. */
  readonly hasErasure?: boolean;
  /** A client's longest pause between two requests. */
  readonly thinkMsMax: number;
  readonly network: NetworkProfile;
  readonly checkpointEntries: number;
  readonly checkpointBytes: number;
  /** Bytes of pending commands that a node may hold. Small values make nodes reject commands. */
  readonly inflightBytesMax: number;
  /** A node's memory limits for tables, or null for no limit. */
  readonly memory: MemoryLimits | null;
  /**
   * The value of `shards.copyBytesPerSecondMax`. At a low speed, a slot migration's copy takes many batches, and large
   * collections are sent in pieces.
   */
  readonly copySpeed: string;
  readonly kinds: readonly FaultKind[];
  readonly faultsPerSecond: number;
  /** The one machine whose disk may lose or corrupt synced data, or null if there is none. */
  readonly weakMachine: number | null;
  /** If false, client writes aren't fsynced, and only the weak machine may lose power. */
  readonly sync: boolean;
  /** The cluster setting. Random by default. */
  readonly reads?: 'lease' | 'quorum';
  /** See `ClusterOptions`. Off by default. */
  readonly encryption?: 'on' | 'changing';
  readonly valueFileBytesMin?: number;
  readonly compressedBytesMin?: number;
  /** The weak machine isn't repaired at the end, so the cluster must recover without it. */
  readonly isWeakLeftOut: boolean;
  /** By default, each node gets random limits. */
  readonly feed?: { readonly bytesMax: number; readonly eventsMax: number };
}

/** A value of 0 means no limit. */
export interface MemoryLimits {
  readonly bytesMax: number;
  readonly itemsMax: number;
}

/** How many clients of each kind a run has. */
export interface ClientCounts {
  readonly resp: number;
  /** How many of the `resp` clients only read. None by default. */
  readonly readers?: number;
  readonly sdk: number;
  readonly scanners: number;
}

export const NETWORK_PROFILES = {
  near: { delayMs: [0.05, 0.5] },
  usual: { delayMs: [0.1, 2] },
  uneven: { delayMs: [0.1, 25], reorder: 0.05 },
  far: { delayMs: [15, 30] },
  lossy: { delayMs: [0.1, 4], loss: 0.02, duplicate: 0.02, reorder: 0.05 },
} as const satisfies Record<string, Partial<SimNetworkOptions>>;
export type NetworkProfile = keyof typeof NETWORK_PROFILES;
const PROFILES = Object.keys(NETWORK_PROFILES) as NetworkProfile[];

const KIND_ON = 0.5;
/** Corruption takes a replica out for the rest of a run, and most runs should keep all replicas. */
const DAMAGE_ON = 0.3;
const LEFT_OUT = 0.25;
const BUDGET_ON = 0.3;
const RULES_ON = 0.3;
const TIER_ON = 0.2;
const PAUSES_ON = 0.3;
const HOSTILE_ON = 0.4;
const COLLECTIONS_ON = 0.3;
const CROSS_SHARD_ON = 0.3;
const ERASURE_ON = 0.15;
const ZONES_ON = 0.3;
const ZONES = 3;
const UNSYNCED = 0.1;
/** Runs in which all clocks step have weaker checks for early expiry. */
const CLOCKS_STEP_ON = 0.2;
const LATE_ON = 0.3;
const SLOT_MIGRATIONS_ON = 0.3;
/** In runs with slot migrations, about one in this many faults requests a slot migration. */
const FAULTS_PER_SLOT_MIGRATION = 3;

/** `only` restricts the fault kinds, and `fixed` overrides random choices. */
export function drawSwarm(prng: Prng, only: readonly FaultKind[] | null, fixed: Partial<Swarm> = {}): Swarm {
  const size = prng.unit();
  const nodes = fixed.nodes ?? (size < 0.5 ? 3 : size < 0.6 ? 1 : size < 0.8 ? 4 : 5);
  const replicas = fixed.replicas ?? Math.min(nodes, nodes === 5 && prng.chance(0.3) ? 5 : 3);
  const hasWeak = replicas >= 3 && prng.chance(DAMAGE_ON);
  const drawn = FAULT_KINDS.filter((kind) => {
    if (isSlow(kind) || isOfAllClocks(kind) || isLate(kind) || isSlotMigration(kind)) return false;
    const isOn = prng.chance(KIND_ON);
    return isOn && (hasWeak || !isDamage(kind));
  });
  const wanted = only === null ? drawn : [...only];
  // Replacing a member requires a spare node.
  const isPossible = (kind: FaultKind): boolean =>
    nodes > replicas || (kind !== 'membership' && !isSlow(kind));
  const kinds = wanted.filter((kind) => (nodes > 1 || !NEED_PEERS.has(kind)) && isPossible(kind));
  if (kinds.length === 0) kinds.push('crash');
  const weakMachine = prng.below(nodes);
  const mayBeWeak = replicas >= 3 && (only === null ? hasWeak : only.some(isDamage));
  const drawnFirst = {
    nodes,
    shards: prng.between(2, 5),
    replicas,
    clients: { resp: prng.between(2, 4), sdk: prng.between(3, 5), scanners: 1 },
    transactionClients: 2,
    thinkMsMax: prng.pick([15, 40, 120]),
    network: prng.pick(PROFILES),
    checkpointEntries: prng.between(16, 48),
    checkpointBytes: prng.between(4, 24) * 1024,
    inflightBytesMax: prng.chance(0.15) ? 2048 : 64 * 1024 * 1024,
    kinds,
    faultsPerSecond: prng.pick([1, 2.5, 5]),
    weakMachine: mayBeWeak ? weakMachine : null,
    isWeakLeftOut: mayBeWeak && prng.chance(LEFT_OUT) && !mayVoteTwice(kinds),
  };
  // These values are drawn last, so that existing seeds still produce the same runs.
  const memory = prng.chance(BUDGET_ON) ? drawMemory(prng, fixed.shards ?? drawnFirst.shards) : null;
  // Removing a node may require the weak node, so skip removals if the weak node isn't repaired at the end.
  if (only === null && nodes > replicas && !drawnFirst.isWeakLeftOut && prng.chance(KIND_ON))
    kinds.push(...SLOW_KINDS);
  if (only === null && prng.chance(CLOCKS_STEP_ON)) kinds.push(...SHARED_CLOCK_KINDS);
  if (only === null && prng.chance(LATE_ON)) kinds.push(...LATE_KINDS);
  // Without fsync, only one machine loses power, and a group of three or more can tolerate losing that replica.
  const sync = fixed.sync ?? !(replicas >= 3 && prng.chance(UNSYNCED));
  const swarm = {
    ...drawnFirst,
    memory,
    sync,
    weakMachine: sync ? drawnFirst.weakMachine : weakMachine,
    hasRules: only === null && prng.chance(RULES_ON),
    hasTier: only === null && prng.chance(TIER_ON),
    hasPauses: only === null && prng.chance(PAUSES_ON),
    hasHostileClients: only === null && prng.chance(HOSTILE_ON),
    hasCollections: only === null && prng.chance(COLLECTIONS_ON),
    hasCrossShardClients: only === null && prng.stream('cross-shard').chance(CROSS_SHARD_ON),
    hasErasure: only === null && prng.stream('has erasure').chance(ERASURE_ON),
    // Only a node without a replica reads at a neighbor in its zone.
    ...(only === null && nodes > replicas && prng.stream('zones').chance(ZONES_ON) && { zones: ZONES }),
    copySpeed: prng.stream('copy speed').pick(['40kb', '200kb', '32mb']),
    ...fixed,
  };
  if (only === null && prng.chance(SLOT_MIGRATIONS_ON))
    for (
      let left = kinds.length / (FAULTS_PER_SLOT_MIGRATION - 1);
      left > 0;
      left -= SLOT_MIGRATION_KINDS.length
    )
      kinds.push(...SLOT_MIGRATION_KINDS);
  swarm.hasPauses ||= swarm.hasHostileClients;
  if (swarm.memory === null) return swarm;
  // Scan, hostile, transaction, rule and collection clients have their own keys, which must not be evicted.
  return {
    ...swarm,
    clients: { ...swarm.clients, scanners: 0 },
    transactionClients: 0,
    hasRules: false,
    hasHostileClients: false,
    hasCollections: false,
  };
}

/** Small enough that a handful of keys overflow a shard, but large enough for one workload value. */
function drawMemory(prng: Prng, shards: number): MemoryLimits {
  if (prng.chance(0.5)) return { bytesMax: 0, itemsMax: shards * prng.between(2, 5) };
  return { bytesMax: shards * prng.between(2200, 4000), itemsMax: 0 };
}

/**
 * A machine that lost its directory, or the identity in its log, rejoins as a new node. A manual membership change may
 * make both nodes voters, so that losing the machine would cost a group two votes.
 */
function mayVoteTwice(kinds: readonly FaultKind[]): boolean {
  return kinds.includes('membership') && (kinds.includes('lose_folder') || kinds.includes('lose_log'));
}

function isSlow(kind: FaultKind): boolean {
  return (SLOW_KINDS as readonly FaultKind[]).includes(kind);
}

function isOfAllClocks(kind: FaultKind): boolean {
  return (SHARED_CLOCK_KINDS as readonly FaultKind[]).includes(kind);
}

function isLate(kind: FaultKind): boolean {
  return (LATE_KINDS as readonly FaultKind[]).includes(kind);
}

export function isSlotMigration(kind: FaultKind): boolean {
  return (SLOT_MIGRATION_KINDS as readonly FaultKind[]).includes(kind);
}

function isDamage(kind: FaultKind): boolean {
  return (DAMAGE_KINDS as readonly FaultKind[]).includes(kind);
}

/** Without peers, these faults either do nothing or lose data that only peers could restore. */
const NEED_PEERS: ReadonlySet<FaultKind> = new Set([
  'partition',
  'one_way',
  'isolate_leader',
  'transfer',
  'clock_jump',
  'administer',
  'crash_coordinator',
  ...DAMAGE_KINDS,
]);

/** A one-line summary of the run's configuration. */
export function describeSwarm(swarm: Swarm): string {
  const { clients } = swarm;
  const weak = swarm.weakMachine === null ? 'none' : `n${swarm.weakMachine + 1}`;
  return [
    `${swarm.nodes} nodes`,
    ...(swarm.zones === undefined ? [] : [`${swarm.zones} zones`]),
    `${swarm.shards} shards`,
    `${swarm.replicas} replicas`,
    `clients ${clients.resp} resp ${clients.sdk} sdk ${clients.scanners} scan ${swarm.transactionClients} transactions`,
    `think ${swarm.thinkMsMax} ms`,
    `network ${swarm.network}`,
    `checkpoint after ${swarm.checkpointEntries} entries or ${swarm.checkpointBytes} bytes`,
    ...(swarm.memory === null
      ? []
      : [`memory ${swarm.memory.bytesMax} bytes ${swarm.memory.itemsMax} items`]),
    ...(swarm.inflightBytesMax < 1024 * 1024 ? [`in flight ${swarm.inflightBytesMax} bytes`] : []),
    ...(swarm.hasRules ? ['rules by prefix'] : []),
    ...(swarm.hasTier ? ['cold tier'] : []),
    ...(swarm.hasIndexes === true ? ['ordered indexes'] : []),
    ...(swarm.hasErasure === true ? ['erasure'] : []),
    ...(swarm.hasPauses ? ['requests pause'] : []),
    ...(swarm.hasHostileClients ? ['hostile clients'] : []),
    ...(swarm.hasCollections ? ['collections'] : []),
    ...(swarm.hasCrossShardClients ? ['transactions across shards'] : []),
    ...(swarm.kinds.some(isSlotMigration) ? [`slot migrations copy ${swarm.copySpeed}/s`] : []),
    ...(swarm.sync ? [] : ['without fsync']),
    ...(swarm.encryption ? [`encryption ${swarm.encryption}`] : []),
    `weak disk ${weak}${swarm.isWeakLeftOut ? ' (left out at the end)' : ''}`,
    `${swarm.faultsPerSecond} faults/s of ${[...new Set(swarm.kinds)].join(' ')}`,
  ].join(', ');
}
