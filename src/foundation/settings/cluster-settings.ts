/**
 * Cluster-wide settings. The meta group stores them as text. They can be changed at runtime, and take effect on each
 * node as soon as it receives the change. One table lists every setting with its accepted values and its default.
 * Settings that this version doesn't know are stored but ignored.
 */
import {
  DEFAULT_WORK_LIMITS,
  defaultWorkMemoryBytes,
  HIGHEST_WORK_LIMITS,
  LOWEST_WORK_LIMITS,
  parseSmallNodes,
  SMALL_NODES_SETTING,
  smallNodesOf,
  type WorkLimits,
} from '../base/index.js';
import {
  describeByteSize,
  parseByteSize,
  parseBytesPerSecond,
  parseCount,
  parseDurationMs,
} from '../base/units/index.js';
import {
  METRICS_PREFIXES_MAX,
  parseAuditRules,
  parseMetricsPrefixes,
  parseNetworks,
  parseReadOnly,
  parseZones,
  READ_ONLY_REASON_LENGTH_MAX,
  readKeyspaceEvents,
  readReadOnly,
  type AuditRule,
  type ReadOnlySetting,
} from './cluster-values.js';
import { isOperatorSetting, isSettingName } from './names.js';
import { nearestName } from './nearest.js';
import { isOverrideName, NODE, OVERRIDE_ROWS } from './overrides.js';
import { rulesOf } from './rules/index.js';
import { RESTART_REASONS } from './restart-reasons.js';
import { MEMORY_BYTES_MIN } from './schema.js';
import type { ListenerKind, Network } from '../ports/index.js';

/** With `none`, nothing is evicted, and writes above the memory limit are rejected. */
const EVICTION_POLICIES = ['none', 'lru', 'lfu', 'volatile-lru', 'volatile-lfu', 'volatile-ttl'] as const;
type EvictionPolicyName = (typeof EVICTION_POLICIES)[number];

/** Each policy's name in Redis' `maxmemory-policy`. Redis' other policies aren't implemented. */
export const REDIS_POLICY_NAMES: Readonly<Record<EvictionPolicyName, string>> = {
  'volatile-lru': 'volatile-lru',
  'volatile-lfu': 'volatile-lfu',
  'volatile-ttl': 'volatile-ttl',
  lru: 'allkeys-lru',
  lfu: 'allkeys-lfu',
  none: 'noeviction',
};

export function policyOfRedisName(name: string): EvictionPolicyName | undefined {
  return EVICTION_POLICIES.find((policy) => REDIS_POLICY_NAMES[policy] === name);
}

/** Whether something happens automatically, or waits for an administrator. */
const AUTOMATIONS = ['auto', 'manual'] as const;
type Automation = (typeof AUTOMATIONS)[number];

const MOVE_BYTES_PER_SECOND_MIN = 64 * 1024;
const DEFAULT_MOVE_BYTES_PER_SECOND = 32 * 1024 ** 2;
const SPLIT_BYTES_MAX = 2 * 1024 ** 3;
const OFF = 'off';
const ALL = 'all';
const AUTO = 'auto';
/** The longest value that the meta group stores. */
const VALUE_LENGTH_MAX = 1024;

export interface ClusterSettings {
  readonly evictionPolicy: EvictionPolicyName;
  /** A cap on every node's `memory.max`. 0 means no cap. */
  readonly memoryBytesMax: number;
  /** A cap on every node's `memory.maxItems`. 0 means no cap. */
  readonly memoryItemsMax: number;
  /** Whether linearizable reads may rely on leases, and so on the rates of the nodes' clocks. */
  readonly usesLeases: boolean;
  /** Whether a new node can get replicas immediately, or only after `quorate node add`. */
  readonly admission: Automation;
  /** Replicas per shard. 0 means the cluster's own default (`wantedReplicas` in cluster/meta/). */
  readonly replicas: number;
  /** Whether replicas are moved automatically to spread them evenly across the nodes. */
  readonly rebalance: Automation;
  /** The zones in which leaders should run. Empty means all zones. */
  readonly leaderZones: readonly string[];
  /** Whether leaders are moved to spread them evenly, and leaders and replicas to balance load. */
  readonly balancesLoad: boolean;
  /** Load is balanced only once the busiest node reaches this many key operations per second. */
  readonly loadMin: number;
  /** How long load is measured before it is acted on. The other balancing intervals are multiples of this. */
  readonly loadWindowMs: number;
  readonly splitsAutomatically: boolean;
  /** Whether the cluster adds and removes placements by itself. */
  readonly placesAutomatically: boolean;
  /** The size at which a shard should split. */
  readonly splitBytes: number;
  /** The key operations per second at which a shard on an overloaded node may split. */
  readonly splitLoad: number;
  /** The rate at which each node sends snapshots, and at which it receives them. */
  readonly movesBytesPerSecondMax: number;
  /** How fast keys are copied to another shard, for example in a split or merge. */
  readonly shardsCopyBytesPerSecondMax: number;
  /** How long the emptied shard is kept after a merge. */
  readonly shardsRetireAfterMs: number;
  /** How long a node must be down before its replicas are rebuilt elsewhere. Infinity means never. */
  readonly repairAfterMs: number;
  /** How often a group's replicas are compared, and how often their tables are rehashed. Infinity means never. */
  readonly verifyCompareMs: number;
  readonly verifyRehashMs: number;
  /** How long a deleted value may stay in a node's files. Infinity means that there is no limit. */
  readonly eraseWithinMs: number;
  /** The age at which the last backup is overdue. 0 means never, and null derives it from the backup's schedule. */
  readonly backupAgeMsMax: number | null;
  /** The lag at which an archive is reported as behind. 0 means never. */
  readonly archiveLagMsMax: number;
  /** Which keyspace notifications Redis clients get (cluster-values.ts). Empty means none. */
  readonly keyspaceEvents: string;
  /** Whether nodes sample key accesses, for hot keys, slot load and advice. */
  readonly samplesKeys: boolean;
  /** The key prefixes that the `prefix_*` metrics report. Prefixes with a rule (`quorate rules`) are reported too. */
  readonly metricsPrefixes: readonly string[];
  /** Whether clients may load and run scripts. Only the listeners check this, never the state machine. */
  readonly scriptsEnabled: boolean;
  readonly workLimits: WorkLimits;
  /** The networks that may connect to each listener. Null allows all networks. */
  readonly allowed: Readonly<Record<ListenerKind, readonly Network[] | null>>;
  readonly auditRules: readonly AuditRule[];
  /** Null if clients can write. */
  readonly readOnly: ReadOnlySetting | null;
  /**
   * For a cluster that follows another one: the time up to which it has copied its source, in ms since the epoch. 0 if
   * there is no such time.
   */
  readonly copiedUpToMs: number;
}

interface Row {
  readonly help: string;
  readonly fallback: string;
  /** A description of the accepted values, for errors and help. */
  readonly accepts: string;
  /** Returns the value in its stored form, or null if it is invalid. */
  readonly read: (text: string) => string | null;
}

/** Returns the `read` function for a setting that takes a whole number of `noun`. */
function wholeNumber(min: number, max: number, noun = ''): (text: string) => string | null {
  return (text) => {
    const value = parseCount(text, noun);
    return value !== null && value >= min && value <= max ? String(value) : null;
  };
}

/** Returns the `read` function for a setting that takes a duration, which is stored in milliseconds. */
function timeBetween(minMs: number, maxMs: number): (text: string) => string | null {
  return (text) => {
    const ms = parseDurationMs(text);
    return ms !== null && ms >= minMs && ms <= maxMs ? String(ms) : null;
  };
}

function oneOf(words: readonly string[]): Pick<Row, 'accepts' | 'read'> {
  return {
    accepts: words.join(', '),
    read: (text) => words.find((word) => word === text.toLowerCase()) ?? null,
  };
}

/** Returns the `read` function for a setting that is stored verbatim: either `word`, or text that `parse` accepts. */
function wordOr(word: string, parse: (text: string) => object | null): Row['read'] {
  return (text) => (text === word || (text.length <= VALUE_LENGTH_MAX && parse(text) !== null) ? text : null);
}

function allowList(listener: string): Row {
  return {
    help: `networks that are allowed to connect to ${listener}`,
    fallback: ALL,
    accepts: `a list of networks such as 10.0.0.0/8,fd00::/8,192.168.1.7 (up to ${VALUE_LENGTH_MAX} characters), or ${ALL}`,
    read: wordOr(ALL, parseNetworks),
  };
}

/** A work limit that is a number of steps. */
function stepsLimit(name: keyof WorkLimits, help: string): Row {
  const [min, max] = [LOWEST_WORK_LIMITS[name], HIGHEST_WORK_LIMITS[name]];
  const fallback = String(DEFAULT_WORK_LIMITS[name]);
  return { help, fallback, accepts: `a number from ${min} to ${max}`, read: wholeNumber(min, max, 'steps') };
}

const WORK_MEMORY_BYTES_MIN = LOWEST_WORK_LIMITS.requestMemoryBytesMax;
const WORK_MEMORY_BYTES_MAX = HIGHEST_WORK_LIMITS.requestMemoryBytesMax;

/** A setting that takes a duration from one second to 30 days, or `off`. */
const TIME_OR_OFF: Pick<Row, 'accepts' | 'read'> = {
  accepts: `milliseconds from 1000 to 2592000000 (30 days), a duration such as 5m, or ${OFF}`,
  read: (text) => (text.toLowerCase() === OFF ? OFF : timeBetween(1000, 2_592_000_000)(text)),
};
const ONE_LINE: Pick<Row, 'accepts' | 'read'> = {
  accepts: `one line of text, or ${OFF}`,
  read: (text) => (text !== '' && text.length <= VALUE_LENGTH_MAX && !/\p{Cc}/u.test(text) ? text : null),
};
const OPERATIONS_PER_SECOND: Pick<Row, 'accepts' | 'read'> = {
  accepts: 'a number from 1 to 100000000',
  read: wholeNumber(1, 100_000_000, 'operations/s'),
};

/** The minimum is three minutes, because an archive reports its progress only once a minute. */
const archiveLagMs = timeBetween(180_000, 31_536_000_000);
const backupAgeMs = timeBetween(1000, 31_536_000_000);

const OPERATOR_ROWS = {
  'eviction.policy': {
    help: 'which keys are evicted when memory is full; the policy none rejects writes that need more memory; the volatile policies evict only keys with a TTL, and volatile-ttl those that expire soonest',
    fallback: 'none',
    ...oneOf(EVICTION_POLICIES),
  },
  'memory.max': {
    help: "cluster-wide cap on each node's memory.max",
    fallback: NODE,
    accepts: `a size of at least 1mb such as 512mb or 2gb, or ${NODE} (use each node's own setting)`,
    read: (text) => {
      if (text.toLowerCase() === NODE) return NODE;
      const bytes = parseByteSize(text);
      return bytes === null || bytes < MEMORY_BYTES_MIN ? null : describeByteSize(bytes);
    },
  },
  'memory.maxItems': {
    help: "cluster-wide cap on each node's memory.maxItems",
    fallback: NODE,
    accepts: `a number of at least 1, or ${NODE} (use each node's own setting)`,
    read: (text) => {
      if (text.toLowerCase() === NODE) return NODE;
      return wholeNumber(1, Infinity, 'keys')(text);
    },
  },
  reads: {
    help: 'how linearizable reads are confirmed: by a quorum, or by a lease, which relies on bounded clock drift',
    fallback: 'quorum',
    ...oneOf(['quorum', 'lease']),
  },
  admission: {
    help: 'whether a new node gets replicas immediately (auto), or only after quorate node add (manual)',
    fallback: 'auto',
    ...oneOf(AUTOMATIONS),
  },
  replicas: {
    help: 'number of replicas per shard',
    fallback: '0',
    accepts: 'a number from 1 to 9',
    read: wholeNumber(1, 9, 'replicas'),
  },
  rebalance: {
    help: 'whether replicas are moved automatically to spread them evenly across the nodes',
    fallback: 'auto',
    ...oneOf(AUTOMATIONS),
  },
  'leader.zones': {
    help: "the zones in which leaders run, as named by the nodes' zone labels; a shard is led elsewhere only while none of its replicas in these zones can lead",
    fallback: ALL,
    accepts: `comma-separated zones such as eu-west-1a,eu-west-1b, or ${ALL}`,
    read: (text) => {
      const zones = text.length <= VALUE_LENGTH_MAX ? parseZones(text) : null;
      return zones === null || (zones.includes(ALL) && zones.length > 1) ? null : zones.join();
    },
  },
  'balance.load': {
    help: 'whether leaders are moved automatically to spread them evenly, and leaders and replicas to balance the load; while it is off, quorate shard transfer lasts',
    fallback: 'on',
    ...oneOf(['on', OFF]),
  },
  'shards.autoPlace': {
    help: 'whether keys are moved into one shard automatically if a script uses them without declaring them, or if they are too large for a cross-shard transaction',
    fallback: 'on',
    ...oneOf(['on', OFF]),
  },
  'shards.autoSplit': {
    help: 'whether shards split and merge automatically based on size and load; only shards that were split off automatically are merged',
    fallback: 'on',
    ...oneOf(['on', OFF]),
  },
  'shards.splitBytes': {
    help: 'the size at which a shard should split; an alert fires at twice this size or at 2.5 GiB, whichever is lower',
    fallback: '1gb',
    accepts: 'a size from 1mb to 2gb',
    read: (text) => {
      const bytes = parseByteSize(text) ?? 0;
      return bytes < MEMORY_BYTES_MIN || bytes > SPLIT_BYTES_MAX ? null : describeByteSize(bytes);
    },
  },
  'shards.splitLoad': {
    help: 'key operations per second at which a shard on an overloaded node may split',
    fallback: '20000',
    ...OPERATIONS_PER_SECOND,
  },
  'moves.bytesPerSecondMax': {
    help: 'rate limit for the snapshots that each node sends to build or repair replicas, and for those that it receives',
    fallback: describeByteSize(DEFAULT_MOVE_BYTES_PER_SECOND),
    accepts: 'a size of at least 64kb, such as 16mb',
    read: (text) => {
      const bytes = parseBytesPerSecond(text) ?? 0;
      return bytes < MOVE_BYTES_PER_SECOND_MIN ? null : describeByteSize(bytes);
    },
  },
  'shards.copyBytesPerSecondMax': {
    help: 'maximum rate at which keys are copied to another shard, for example in a split or merge; under load, copying slows to as little as 1/4 of this, unless the source shard is growing fast',
    fallback: '64mb',
    accepts: 'a size of at least 1kb, such as 32mb',
    read: (text) => {
      const bytes = parseBytesPerSecond(text);
      return bytes === null || bytes < 1024 ? null : describeByteSize(bytes);
    },
  },
  'repair.afterMs': {
    help: 'how long a node must be down before its replicas are rebuilt on other nodes',
    fallback: '300000',
    ...TIME_OR_OFF,
  },
  'erase.withinMs': {
    help: "how long a deleted, overwritten, expired or evicted value may stay in the nodes' files; changed shards are rewritten twice in this time, so use 1h or more in production",
    fallback: OFF,
    ...TIME_OR_OFF,
  },
  'backup.ageMsMax': {
    help: 'how old the last backup can be before quorate doctor reports it as overdue and an alert fires',
    fallback: AUTO,
    accepts: `${OFF}, ${AUTO}, or a duration such as 26h (${AUTO} means 2.5 times the interval between scheduled backups, or 48h if the last backup had no schedule)`,
    read: (text) => [AUTO, OFF].find((word) => word === text.toLowerCase()) ?? backupAgeMs(text),
  },
  'archive.lagMsMax': {
    help: "maximum age of the archive's latest restorable point; above this, quorate doctor reports a problem and an alert fires; applies only if quorate backup archive has ever run",
    fallback: '300000',
    accepts: `a duration of at least 3m, or ${OFF}`,
    read: (text) => (text.toLowerCase() === OFF ? OFF : archiveLagMs(text)),
  },
  'notify.keyspaceEvents': {
    help: 'which keyspace notifications Redis clients get, using the same letters as notify-keyspace-events',
    fallback: OFF,
    accepts: `letters from Ag$lshzxeKEtmdnocSTIV such as KEA, or ${OFF}`,
    read: (text) => (text === '' || text.toLowerCase() === OFF ? OFF : readKeyspaceEvents(text)),
  },
  'keys.sampling': {
    help: 'whether nodes sample key accesses, which is needed for hot keys, per-slot load and advice',
    fallback: 'on',
    ...oneOf(['on', OFF]),
  },
  'metrics.prefixes': {
    help: 'key prefixes for which /metrics reports the hit rate and memory use; prefixes that have a rule are reported too',
    fallback: OFF,
    accepts: `${OFF}, or up to ${METRICS_PREFIXES_MAX} comma-separated prefixes such as "session:,cart:" (each must end with a colon and contain no other colon)`,
    read: wordOr(OFF, parseMetricsPrefixes),
  },
  'scripts.enabled': {
    help: 'whether clients may run Lua scripts (EVAL, EVALSHA, FCALL, their _RO forms, SCRIPT LOAD, FUNCTION LOAD and RESTORE)',
    fallback: 'true',
    ...oneOf(['true', 'false']),
  },
  'work.stepsMax': stepsLimit(
    'requestStepsMax',
    'the work that a command, script or transaction may do regardless of its data, in steps of about 10 ns; an endless loop is stopped after this many',
  ),
  'work.stepsPerElement': stepsLimit(
    'stepsPerElement',
    'the additional steps that a request gets for each stored key or element that it reads or removes, and for each 256 bytes of them',
  ),
  'work.memoryMax': {
    help: 'the memory that one script or transaction may use at a time; every process needs this much in addition to memory.max, so the default is lower while a member has less than 1 GiB',
    fallback: describeByteSize(DEFAULT_WORK_LIMITS.requestMemoryBytesMax),
    accepts: `a size from ${describeByteSize(WORK_MEMORY_BYTES_MIN)} to ${describeByteSize(WORK_MEMORY_BYTES_MAX)}`,
    read: (text) => {
      const bytes = parseByteSize(text) ?? 0;
      return bytes < WORK_MEMORY_BYTES_MIN || bytes > WORK_MEMORY_BYTES_MAX ? null : describeByteSize(bytes);
    },
  },
  ...OVERRIDE_ROWS,
  'chaos.allowed': {
    help: 'whether quorate chaos may generate load and inject faults in this cluster',
    fallback: OFF,
    ...oneOf(['on', OFF]),
  },
  'allow.resp': allowList(
    'the Redis listeners; an entry written as NETWORK@PORT applies only to the listener on that port',
  ),
  'allow.grpc': allowList('the gRPC listener'),
  'allow.http': allowList('the HTTP listener'),
  'allow.peer': allowList('the peer port, which other nodes use'),
  'audit.data': {
    help: 'which data commands the audit trail records',
    fallback: OFF,
    accepts: `space-separated rules such as prefix=session:,user=shop,oneIn=100, or ${OFF}`,
    read: wordOr(OFF, parseAuditRules),
  },
  readOnly: {
    help: 'makes the cluster read-only; clients whose writes are rejected see this value as the reason',
    fallback: OFF,
    accepts: `a one-line reason of at most ${READ_ONLY_REASON_LENGTH_MAX} characters, or ${OFF}`,
    read: readReadOnly,
  },
} as const satisfies Record<string, Row>;

/** Entries that use the same calls as settings, but that programs and tests maintain. They are listed only while set. */
const INTERNAL_ROWS = {
  'readOnly.copiedUpTo': {
    help: 'the time up to which a following cluster has all writes from its source; maintained by quorate follow',
    fallback: OFF,
    accepts: `milliseconds since the Unix epoch, or ${OFF}`,
    read: (text) => (text === OFF ? OFF : wholeNumber(1, 10 ** 15)(text)),
  },
  'readOnly.problems': {
    help: 'what a following cluster is missing or could not verify; maintained by quorate follow',
    fallback: OFF,
    ...ONE_LINE,
  },
  'readOnly.check': {
    help: 'used by quorate promote to ask the process that follows the source to verify the copy, and by that process to reply',
    fallback: OFF,
    ...ONE_LINE,
  },
  'readOnly.followed': {
    help: 'the source that `quorate follow` or `quorate import --follow` is copying or has copied into this cluster; after `quorate promote`, the cluster can follow again only once this setting is reset',
    fallback: OFF,
    ...ONE_LINE,
  },
  'readOnly.history': {
    help: 'identifies the writes that the followed source has had; following stops if the source has lost any, and copies the source as it is once this setting is reset',
    fallback: OFF,
    ...ONE_LINE,
  },
  [SMALL_NODES_SETTING]: {
    help: 'the members that lower the default of work.memoryMax, each with its room in MiB; maintained by the nodes',
    fallback: OFF,
    accepts: `a list such as 3:32 7:96, or ${OFF}`,
    read: wordOr(OFF, parseSmallNodes),
  },
  'internal.loadMin': {
    help: 'load is balanced only if the busiest node handles at least this many key operations per second',
    fallback: '5000',
    ...OPERATIONS_PER_SECOND,
  },
  'internal.loadWindowMs': {
    help: 'how long load is measured before it is acted on; the other balancing intervals are multiples of this',
    fallback: '60000',
    accepts: 'milliseconds from 3000 to 3600000, or a duration such as 1m',
    read: timeBetween(3000, 3_600_000),
  },
  'internal.retireAfterMs': {
    help: 'how long the emptied shard is kept after a merge, so that clients can still recover lost replies and resume watches',
    fallback: '600000',
    accepts: 'milliseconds from 0 to 86400000 (one day), or a duration such as 10m',
    read: timeBetween(0, 86_400_000),
  },
  'internal.compareMs': {
    help: "how often each shard's replicas compare their state hashes",
    fallback: '60000',
    ...TIME_OR_OFF,
  },
  'internal.rehashMs': {
    help: 'how often each replica rehashes all its items in the background, to detect memory corruption',
    fallback: '600000',
    ...TIME_OR_OFF,
  },
} as const satisfies Record<string, Row>;

export const CLUSTER_SETTINGS = { ...OPERATOR_ROWS, ...INTERNAL_ROWS };

export type ClusterSettingName = keyof typeof CLUSTER_SETTINGS;
export type OperatorClusterSettingName = keyof typeof OPERATOR_ROWS;
/** The cluster settings that are meant for operators. */
export const CLUSTER_SETTING_NAMES = Object.keys(OPERATOR_ROWS) as OperatorClusterSettingName[];

/** The operators' settings, and then the internal entries that are set. */
export function listedSettingNames({ settings }: SettingsState): ClusterSettingName[] {
  const internal = Object.keys(INTERNAL_ROWS) as ClusterSettingName[];
  return [
    ...CLUSTER_SETTING_NAMES,
    ...internal.filter((name) => settings.some((kept) => kept.name === name)),
  ];
}

export function isClusterSettingName(name: string): name is ClusterSettingName {
  return Object.hasOwn(CLUSTER_SETTINGS, name);
}

/** Returns the value in its stored form, or a problem that describes the accepted values. */
export function readClusterSetting(
  name: string,
  text: string,
): { readonly ok: true; readonly value: string } | { readonly ok: false; readonly problem: string } {
  if (!isClusterSettingName(name)) return { ok: false, problem: unknownSetting(name) };
  const value = CLUSTER_SETTINGS[name].read(text);
  if (value !== null) return { ok: true, value };
  return { ok: false, problem: `${name}: expected ${CLUSTER_SETTINGS[name].accepts}; got "${text}"` };
}

/** A setting's effective value, in its stored form. */
export function clusterSettingText({ settings }: SettingsState, name: ClusterSettingName): string {
  const stored = settings.find((setting) => setting.name === name)?.value;
  const value = stored === undefined ? null : CLUSTER_SETTINGS[name].read(stored);
  if (value !== null) return value;
  return name === 'work.memoryMax'
    ? describeByteSize(defaultWorkMemoryBytes(smallNodesOf(settings)))
    : CLUSTER_SETTINGS[name].fallback;
}

export function unknownSetting(name: string): string {
  if (isSettingName(name) && isOperatorSetting(name) && !isOverrideName(name))
    return `${name} is a node setting that needs a restart: ${RESTART_REASONS[name]}`;
  const near = nearestName(name, CLUSTER_SETTING_NAMES);
  const hint =
    near === null ? `the settings are ${CLUSTER_SETTING_NAMES.join(', ')}` : `did you mean ${near}?`;
  return `there is no cluster setting "${name}": ${hint}`;
}

/** The zones that a value of `leader.zones` names. Empty means all zones. */
export function leaderZonesOf(text: string): string[] {
  return text === ALL ? [] : (parseZones(text) ?? []);
}

/** The part of the cluster's state that determines its settings. */
export interface SettingsState {
  readonly settings: readonly { readonly name: string; readonly value: string }[];
}

/** Whether the cluster is a cache: its policy or one of its rules evicts keys when memory is full. */
export function evictsKeys(state: SettingsState): boolean {
  return (
    clusterSettingsOf(state).evictionPolicy !== 'none' ||
    rulesOf(state.settings).some(({ evict }) => evict !== null && evict !== 'never')
  );
}

/** The effective settings. A stored value that this version doesn't accept is treated as unset. */
export function clusterSettingsOf(state: SettingsState): ClusterSettings {
  let known = READ_BEFORE.get(state);
  if (known === undefined) READ_BEFORE.set(state, (known = readSettings(state)));
  return known;
}

/**
 * Caches the parsed settings for each cluster state, because some callers read them for every changed key. A cluster
 * state is immutable, so an entry never goes stale.
 */
const READ_BEFORE = new WeakMap<SettingsState, ClusterSettings>();

function readSettings(state: SettingsState): ClusterSettings {
  const textOf = (name: ClusterSettingName): string => clusterSettingText(state, name);
  const allowed = (listener: ListenerKind): Network[] | null => parseNetworks(textOf(`allow.${listener}`));
  const readOnly = parseReadOnly(textOf('readOnly'));
  return {
    evictionPolicy: EVICTION_POLICIES.find((policy) => policy === textOf('eviction.policy')) ?? 'none',
    memoryBytesMax: parseByteSize(textOf('memory.max')) ?? 0,
    memoryItemsMax: Number(textOf('memory.maxItems').replace(NODE, '0')),
    usesLeases: textOf('reads') === 'lease',
    admission: textOf('admission') === 'manual' ? 'manual' : 'auto',
    replicas: Number(textOf('replicas')),
    rebalance: textOf('rebalance') === 'manual' ? 'manual' : 'auto',
    leaderZones: leaderZonesOf(textOf('leader.zones')),
    balancesLoad: textOf('balance.load') !== OFF,
    loadMin: Number(textOf('internal.loadMin')),
    loadWindowMs: Number(textOf('internal.loadWindowMs')),
    placesAutomatically: textOf('shards.autoPlace') !== OFF,
    splitsAutomatically: textOf('shards.autoSplit') !== OFF,
    splitBytes: parseByteSize(textOf('shards.splitBytes')) ?? SPLIT_BYTES_MAX,
    splitLoad: Number(textOf('shards.splitLoad')),
    movesBytesPerSecondMax: parseByteSize(textOf('moves.bytesPerSecondMax')) ?? DEFAULT_MOVE_BYTES_PER_SECOND,
    shardsCopyBytesPerSecondMax: parseByteSize(textOf('shards.copyBytesPerSecondMax')) ?? Infinity,
    shardsRetireAfterMs: Number(textOf('internal.retireAfterMs')),
    repairAfterMs: Number(textOf('repair.afterMs').replace(OFF, 'Infinity')),
    verifyCompareMs: Number(textOf('internal.compareMs').replace(OFF, 'Infinity')),
    verifyRehashMs: Number(textOf('internal.rehashMs').replace(OFF, 'Infinity')),
    eraseWithinMs: Number(textOf('erase.withinMs').replace(OFF, 'Infinity')),
    backupAgeMsMax:
      textOf('backup.ageMsMax') === AUTO ? null : Number(textOf('backup.ageMsMax').replace(OFF, '0')),
    archiveLagMsMax: Number(textOf('archive.lagMsMax').replace(OFF, '0')),
    keyspaceEvents: textOf('notify.keyspaceEvents').replace(OFF, ''),
    samplesKeys: textOf('keys.sampling') !== OFF,
    metricsPrefixes: parseMetricsPrefixes(textOf('metrics.prefixes')) ?? [],
    scriptsEnabled: textOf('scripts.enabled') === 'true',
    workLimits: {
      requestStepsMax: Number(textOf('work.stepsMax')),
      stepsPerElement: Number(textOf('work.stepsPerElement')),
      requestMemoryBytesMax:
        parseByteSize(textOf('work.memoryMax')) ?? DEFAULT_WORK_LIMITS.requestMemoryBytesMax,
    },
    allowed: { resp: allowed('resp'), grpc: allowed('grpc'), http: allowed('http'), peer: allowed('peer') },
    auditRules: parseAuditRules(textOf('audit.data')) ?? [],
    readOnly,
    copiedUpToMs: readOnly === null || readOnly.writer === 0 ? 0 : Number(textOf('readOnly.copiedUpTo')) || 0,
  };
}
