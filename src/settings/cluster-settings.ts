/**
 * Settings of the whole cluster. The meta group stores them as text; they can be changed at run time, and take
 * effect on every node as soon as it learns of the change. One table has all settings, with what each accepts
 * and its default. Settings that this version does not know are stored, too, and ignored.
 */
import { describeByteSize, parseByteSize, parseDurationMs } from './units.js';
import {
  METRICS_PREFIXES_MAX,
  parseAuditRules,
  parseMetricsPrefixes,
  parseNetworks,
  parseReadOnly,
  READ_ONLY_REASON_LENGTH_MAX,
  readKeyspaceEvents,
  readReadOnly,
  type AuditRule,
  type ReadOnlySetting,
} from './cluster-values.js';
import { nearestName } from './nearest.js';
import type { ListenerKind, Network } from '../ports/index.js';

/** With `none` nothing is evicted, and writes above the memory limit are refused. */
const EVICTION_POLICIES = ['none', 'lru', 'lfu', 'volatile'] as const;
type EvictionPolicyName = (typeof EVICTION_POLICIES)[number];

/** Whether something happens by itself, or waits for an administrator. */
const AUTOMATIONS = ['auto', 'manual'] as const;
type Automation = (typeof AUTOMATIONS)[number];

export const MEMORY_BYTES_MIN = 1024 * 1024;
const MOVE_BYTES_PER_SECOND_MIN = 64 * 1024;
const SPLIT_BYTES_MAX = 2 * 1024 ** 3;
const NODE = 'node';
const OFF = 'off';
const ALL = 'all';
const AUTO = 'auto';
/** The meta group stores no longer value. */
const VALUE_LENGTH_MAX = 1024;

export interface ClusterSettings {
  readonly evictionPolicy: EvictionPolicyName;
  /** Upper bound of every node's `memory.max`; 0: none. */
  readonly memoryBytesMax: number;
  /** Upper bound of every node's `memory.maxItems`; 0: none. */
  readonly memoryItemsMax: number;
  /** Whether a node that joins may get replicas at once, or only after `quorate node add`. */
  readonly admission: Automation;
  /** Replicas of each shard; 0: as many as were given to `quorate init` (`wantedReplicas` in meta/). */
  readonly replicas: number;
  /** Whether replicas move by themselves to even out the nodes. */
  readonly rebalance: Automation;
  /** Whether leaders and replicas move by load, and the key operations per second on the busiest node from which they do. */
  readonly balancesLoad: boolean;
  readonly loadMin: number;
  /** How long load is measured before it counts. The other times of balancing are multiples of it. */
  readonly loadWindowMs: number;
  readonly splitsAutomatically: boolean;
  /** The size at which a shard should split, and the key operations per second at which it may. */
  readonly splitBytes: number;
  readonly splitLoad: number;
  /** Moves of replicas in which a node takes part at the same time. */
  readonly movesPerNodeMax: number;
  /** Upper bound of every node's `snapshot.bytesPerSecondMax`; 0: none. */
  readonly movesBytesPerSecondMax: number;
  /** The longest pause of writes when a leadership is transferred for a move. */
  readonly movesPauseMsMax: number;
  /** How fast a split, merge or placement copies keys. */
  readonly shardsCopyBytesPerSecondMax: number;
  /** How long a merged shard is kept without slots. */
  readonly shardsRetireAfterMs: number;
  /** How long a node is down until its replicas are rebuilt elsewhere; Infinity: never. */
  readonly repairAfterMs: number;
  /** Time between two comparisons of a group's replicas, and between two rehashes of their tables; Infinity: never. */
  readonly verifyCompareMs: number;
  readonly verifyRehashMs: number;
  /** The age from which the last backup counts as old; 0: never; null: it follows from the backup's schedule. */
  readonly backupAgeMsMax: number | null;
  /** The lag from which an archive counts as behind; 0: never. */
  readonly archiveLagMsMax: number;
  /** Which keyspace notifications Redis clients get (cluster-values.ts); empty: none. */
  readonly keyspaceEvents: string;
  /** Whether nodes sample the use of keys, for hot keys, the load of slots and advice. */
  readonly samplesKeys: boolean;
  /** The key prefixes that the `prefix_*` metrics report, in addition to the prefixes of rules. */
  readonly metricsPrefixes: readonly string[];
  /** Whether Redis clients may load and run scripts. Only front ends read this, never apply. */
  readonly scriptsEnabled: boolean;
  /** The networks that may connect to each listener; null: all. */
  readonly allowed: Readonly<Record<ListenerKind, readonly Network[] | null>>;
  readonly auditRules: readonly AuditRule[];
  /** Null: clients may write. */
  readonly readOnly: ReadOnlySetting | null;
  /** The time up to which the writer of a read-only cluster has copied its source, in ms since the epoch; 0: none. */
  readonly copiedUpToMs: number;
}

interface Row {
  readonly help: string;
  readonly fallback: string;
  /** The accepted values in words, for errors and help. */
  readonly accepts: string;
  /** Returns the value as it is stored; null if it is not accepted. */
  readonly read: (text: string) => string | null;
}

/** `read` of a setting that takes a whole number. */
function wholeNumber(min: number, max: number): (text: string) => string | null {
  return (text) => (/^\d{1,15}$/.test(text) && +text >= min && +text <= max ? String(+text) : null);
}

/** `read` of a setting that takes a time, which is stored in milliseconds. */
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

/** `read` of a setting that is stored as it was written: a word, or a text that `parse` accepts. */
function wordOr(word: string, parse: (text: string) => object | null): Row['read'] {
  return (text) => (text === word || (text.length <= VALUE_LENGTH_MAX && parse(text) !== null) ? text : null);
}

function allowList(listener: string): Row {
  return {
    help: `networks that may connect to ${listener}`,
    fallback: ALL,
    accepts: `networks such as 10.0.0.0/8,fd00::/8,192.168.1.7 in at most ${VALUE_LENGTH_MAX} characters, or ${ALL}`,
    read: wordOr(ALL, parseNetworks),
  };
}

/** A setting that takes a time from a second to a month, or `off`. */
const TIME_OR_OFF: Pick<Row, 'accepts' | 'read'> = {
  accepts: `milliseconds from 1000 to 2592000000 (30 days), a time such as 5m, or ${OFF}`,
  read: (text) => (text.toLowerCase() === OFF ? OFF : timeBetween(1000, 2_592_000_000)(text)),
};
const ONE_LINE: Pick<Row, 'accepts' | 'read'> = {
  accepts: `one line of text, or ${OFF}`,
  read: (text) => (text !== '' && text.length <= VALUE_LENGTH_MAX && !/\p{Cc}/u.test(text) ? text : null),
};
const OPERATIONS_PER_SECOND: Pick<Row, 'accepts' | 'read'> = {
  accepts: 'a number from 1 to 100000000',
  read: wholeNumber(1, 100_000_000),
};

/** An archive reports its progress once a minute. */
const archiveLagMs = timeBetween(180_000, 31_536_000_000);
const backupAgeMs = timeBetween(1000, 31_536_000_000);

export const CLUSTER_SETTINGS = {
  'eviction.policy': {
    help: 'which keys are evicted when memory is full; with none, writes that need memory are refused; volatile is lru among keys with an expiry',
    fallback: 'none',
    ...oneOf(EVICTION_POLICIES),
  },
  'memory.max': {
    help: "upper bound of every node's memory.max",
    fallback: NODE,
    accepts: `a size of at least 1mb such as 512mb or 2gb, or ${NODE} (each node's own setting alone)`,
    read: (text) => {
      if (text.toLowerCase() === NODE) return NODE;
      const bytes = parseByteSize(text);
      return bytes === null || bytes < MEMORY_BYTES_MIN ? null : describeByteSize(bytes);
    },
  },
  'memory.maxItems': {
    help: "upper bound of every node's memory.maxItems",
    fallback: NODE,
    accepts: `a number of items from 1 on, or ${NODE} (each node's own setting alone)`,
    read: (text) => {
      if (text.toLowerCase() === NODE) return NODE;
      return /^[1-9]\d{0,14}$/.test(text) ? text : null;
    },
  },
  admission: {
    help: 'whether a node that joins may get replicas at once, or after quorate node add',
    fallback: 'auto',
    ...oneOf(AUTOMATIONS),
  },
  replicas: {
    help: 'copies of each shard',
    fallback: '0',
    accepts: 'a number from 1 to 9',
    read: wholeNumber(1, 9),
  },
  rebalance: {
    help: 'whether replicas move by themselves to even out the nodes',
    fallback: 'auto',
    ...oneOf(AUTOMATIONS),
  },
  'balance.load': {
    help: 'whether leaders and replicas move by themselves to even out the load',
    fallback: 'on',
    ...oneOf(['on', OFF]),
  },
  'balance.loadMin': {
    help: 'key operations per second on the busiest node below which load is not balanced',
    fallback: '5000',
    ...OPERATIONS_PER_SECOND,
  },
  'balance.windowMs': {
    help: 'how long load is measured before it counts; the other times of balancing are multiples of it',
    fallback: '60000',
    accepts: 'milliseconds from 3000 to 3600000, or a time such as 1m',
    read: timeBetween(3000, 3_600_000),
  },
  'shards.autoSplit': {
    help: 'whether shards split and merge by themselves, by size and load; only shards that were split off automatically are merged',
    fallback: 'on',
    ...oneOf(['on', OFF]),
  },
  'shards.splitBytes': {
    help: 'the size at which a shard should split; an alert fires at twice that, or at 2.5 GiB',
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
  'moves.perNodeMax': {
    help: 'moves of replicas in which a node takes part at the same time',
    fallback: '2',
    accepts: 'a number from 1 to 16',
    read: wholeNumber(1, 16),
  },
  'moves.bytesPerSecondMax': {
    help: "upper bound of every node's snapshot.bytesPerSecondMax",
    fallback: NODE,
    accepts: `a size of at least 64kb such as 32mb, or ${NODE} (each node's own setting alone)`,
    read: (text) => {
      if (text.toLowerCase() === NODE) return NODE;
      const bytes = parseByteSize(text);
      return bytes === null || bytes < MOVE_BYTES_PER_SECOND_MIN ? null : describeByteSize(bytes);
    },
  },
  'moves.pauseMsMax': {
    help: 'longest pause of writes when a leadership is transferred for a move',
    fallback: '200',
    accepts: 'milliseconds from 10 to 5000, or a time such as 200ms',
    read: timeBetween(10, 5000),
  },
  'shards.copyBytesPerSecondMax': {
    help: 'how fast a split, merge or placement may copy keys to their new shard; under load it slows down to as little as 1/32 of this',
    fallback: '32mb',
    accepts: 'a size of at least 1kb, such as 32mb',
    read: (text) => {
      const bytes = parseByteSize(text);
      return bytes === null || bytes < 1024 ? null : describeByteSize(bytes);
    },
  },
  'shards.retireAfterMs': {
    help: 'how long a merged shard is kept without slots, so that lost replies can be looked up and watches can resume',
    fallback: '600000',
    accepts: 'milliseconds from 0 to 86400000 (a day), or a time such as 10m',
    read: timeBetween(0, 86_400_000),
  },
  'repair.afterMs': {
    help: 'how long a node is down until its replicas are rebuilt elsewhere',
    fallback: '300000',
    ...TIME_OR_OFF,
  },
  'verify.compareMs': {
    help: 'how often the replicas of each shard compare the hashes of their states',
    fallback: '60000',
    ...TIME_OR_OFF,
  },
  'verify.rehashMs': {
    help: 'how often the replicas of each shard hash all their items again, at a low rate, to find damaged memory',
    fallback: '600000',
    ...TIME_OR_OFF,
  },
  'backup.ageMsMax': {
    help: 'the age from which doctor and the alert call the last backup old',
    fallback: AUTO,
    accepts: `a time such as 26h, ${OFF}, or ${AUTO} (2.5 intervals of the last backup's schedule; 48h without one)`,
    read: (text) => [AUTO, OFF].find((word) => word === text.toLowerCase()) ?? backupAgeMs(text),
  },
  'archive.lagMsMax': {
    help: 'the age of its newest cut from which doctor and the alert report the archive, if there ever was one',
    fallback: '300000',
    accepts: `a time of at least 3m, or ${OFF}`,
    read: (text) => (text.toLowerCase() === OFF ? OFF : archiveLagMs(text)),
  },
  'notify.keyspaceEvents': {
    help: 'which keyspace notifications Redis clients get, in the letters of notify-keyspace-events',
    fallback: OFF,
    accepts: `letters of Ag$lshzxeKEtmdn such as KEA, or ${OFF}`,
    read: (text) => (text === '' || text.toLowerCase() === OFF ? OFF : readKeyspaceEvents(text)),
  },
  'keys.sampling': {
    help: 'whether nodes sample the use of keys, for hot keys, the load of slots and advice',
    fallback: 'on',
    ...oneOf(['on', OFF]),
  },
  'metrics.prefixes': {
    help: 'key prefixes whose hit rate and memory use /metrics reports, in addition to the prefixes of rules',
    fallback: OFF,
    accepts: `up to ${METRICS_PREFIXES_MAX} comma-separated prefixes that each end at their first colon, such as session:,cart:, or ${OFF}`,
    read: wordOr(OFF, parseMetricsPrefixes),
  },
  'scripts.enabled': {
    help: 'whether Redis clients may run Lua scripts (EVAL, EVALSHA, their _RO forms, SCRIPT LOAD)',
    fallback: 'true',
    ...oneOf(['true', 'false']),
  },
  'chaos.allowed': {
    help: 'whether quorate chaos may put load on this cluster, and play faults in it',
    fallback: OFF,
    ...oneOf(['on', OFF]),
  },
  'allow.resp': allowList("the listeners for Redis' protocol; NETWORK@PORT counts for one of them"),
  'allow.grpc': allowList('the gRPC listener'),
  'allow.http': allowList('the HTTP listener'),
  'allow.peer': allowList('the port for nodes'),
  'audit.data': {
    help: 'which commands on data the audit trail records',
    fallback: OFF,
    accepts: `rules such as prefix=session:,user=shop,oneIn=100 with blanks between them, or ${OFF}`,
    read: wordOr(OFF, parseAuditRules),
  },
  readOnly: {
    help: 'refuses the writes of all clients, and tells them this reason',
    fallback: OFF,
    accepts: `a reason in one line of at most ${READ_ONLY_REASON_LENGTH_MAX} characters, or ${OFF}`,
    read: readReadOnly,
  },
  'readOnly.copiedUpTo': {
    help: 'the time up to which a following cluster has all writes of its source; quorate follow keeps it',
    fallback: OFF,
    accepts: `milliseconds since the Unix epoch, or ${OFF}`,
    read: (text) => (text === OFF ? OFF : wholeNumber(1, 10 ** 15)(text)),
  },
  'readOnly.problems': {
    help: 'what a following cluster lacks or could not verify; quorate follow keeps it',
    fallback: OFF,
    ...ONE_LINE,
  },
  'readOnly.check': {
    help: 'the request of quorate promote to the follower to verify the copy, and its answer',
    fallback: OFF,
    ...ONE_LINE,
  },
  'readOnly.followed': {
    help: 'the source that this cluster follows or has followed; after a promotion, reset it to allow following again',
    fallback: OFF,
    ...ONE_LINE,
  },
} as const satisfies Record<string, Row>;

export type ClusterSettingName = keyof typeof CLUSTER_SETTINGS;
export const CLUSTER_SETTING_NAMES = Object.keys(CLUSTER_SETTINGS) as ClusterSettingName[];

export function isClusterSettingName(name: string): name is ClusterSettingName {
  return Object.hasOwn(CLUSTER_SETTINGS, name);
}

/** Returns the value as it is stored, or a problem that says what is accepted. */
export function readClusterSetting(
  name: string,
  text: string,
): { readonly ok: true; readonly value: string } | { readonly ok: false; readonly problem: string } {
  if (!isClusterSettingName(name)) return { ok: false, problem: unknownSetting(name) };
  const value = CLUSTER_SETTINGS[name].read(text);
  if (value !== null) return { ok: true, value };
  return { ok: false, problem: `${name}: expected ${CLUSTER_SETTINGS[name].accepts}; got "${text}"` };
}

export function unknownSetting(name: string): string {
  const near = nearestName(name, CLUSTER_SETTING_NAMES);
  const hint = near === null ? `there are ${CLUSTER_SETTING_NAMES.join(', ')}` : `did you mean ${near}?`;
  return `there is no cluster setting "${name}": ${hint}`;
}

/** The part of the cluster's state that determines its settings. */
interface SettingsState {
  readonly settings: readonly { readonly name: string; readonly value: string }[];
}

/** The settings in force. A stored value that this version does not accept counts as not set. */
export function clusterSettingsOf(state: SettingsState): ClusterSettings {
  let known = READ_BEFORE.get(state);
  if (known === undefined) READ_BEFORE.set(state, (known = readSettings(state)));
  return known;
}

/** A state never changes, and some callers ask for each changed key. */
const READ_BEFORE = new WeakMap<SettingsState, ClusterSettings>();

function readSettings({ settings }: SettingsState): ClusterSettings {
  const textOf = (name: ClusterSettingName): string => {
    const stored = settings.find((setting) => setting.name === name)?.value;
    const value = stored === undefined ? null : CLUSTER_SETTINGS[name].read(stored);
    return value ?? CLUSTER_SETTINGS[name].fallback;
  };
  const allowed = (listener: ListenerKind): Network[] | null => parseNetworks(textOf(`allow.${listener}`));
  const readOnly = parseReadOnly(textOf('readOnly'));
  return {
    evictionPolicy: EVICTION_POLICIES.find((policy) => policy === textOf('eviction.policy')) ?? 'none',
    memoryBytesMax: parseByteSize(textOf('memory.max')) ?? 0,
    memoryItemsMax: Number(textOf('memory.maxItems').replace(NODE, '0')),
    admission: textOf('admission') === 'manual' ? 'manual' : 'auto',
    replicas: Number(textOf('replicas')),
    rebalance: textOf('rebalance') === 'manual' ? 'manual' : 'auto',
    balancesLoad: textOf('balance.load') !== OFF,
    loadMin: Number(textOf('balance.loadMin')),
    loadWindowMs: Number(textOf('balance.windowMs')),
    splitsAutomatically: textOf('shards.autoSplit') !== OFF,
    splitBytes: parseByteSize(textOf('shards.splitBytes')) ?? SPLIT_BYTES_MAX,
    splitLoad: Number(textOf('shards.splitLoad')),
    movesPerNodeMax: Number(textOf('moves.perNodeMax')),
    movesBytesPerSecondMax: parseByteSize(textOf('moves.bytesPerSecondMax')) ?? 0,
    movesPauseMsMax: Number(textOf('moves.pauseMsMax')),
    shardsCopyBytesPerSecondMax: parseByteSize(textOf('shards.copyBytesPerSecondMax')) ?? Infinity,
    shardsRetireAfterMs: Number(textOf('shards.retireAfterMs')),
    repairAfterMs: Number(textOf('repair.afterMs').replace(OFF, 'Infinity')),
    verifyCompareMs: Number(textOf('verify.compareMs').replace(OFF, 'Infinity')),
    verifyRehashMs: Number(textOf('verify.rehashMs').replace(OFF, 'Infinity')),
    backupAgeMsMax:
      textOf('backup.ageMsMax') === AUTO ? null : Number(textOf('backup.ageMsMax').replace(OFF, '0')),
    archiveLagMsMax: Number(textOf('archive.lagMsMax').replace(OFF, '0')),
    keyspaceEvents: textOf('notify.keyspaceEvents').replace(OFF, ''),
    samplesKeys: textOf('keys.sampling') !== OFF,
    metricsPrefixes: parseMetricsPrefixes(textOf('metrics.prefixes')) ?? [],
    scriptsEnabled: textOf('scripts.enabled') === 'true',
    allowed: { resp: allowed('resp'), grpc: allowed('grpc'), http: allowed('http'), peer: allowed('peer') },
    auditRules: parseAuditRules(textOf('audit.data')) ?? [],
    readOnly,
    copiedUpToMs: readOnly === null || readOnly.writer === 0 ? 0 : Number(textOf('readOnly.copiedUpTo')) || 0,
  };
}
