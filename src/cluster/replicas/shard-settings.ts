/**
 * Copies cluster-wide settings into the logs of the shards that this node leads: prefix rules, read-only mode, work
 * limits and the cluster version. This way, all of a shard's replicas apply them at the same index.
 */
import {
  areSameWorkLimits,
  ByteWriter,
  DEFAULT_WORK_LIMITS,
  encodeUtf8,
  hasSlots,
  type Counter,
  type GroupId,
  type MetricsRegistry,
  type MonoMs,
  type WorkLimits,
} from '../../foundation/base/index.js';
import type { ShardSettings } from '../coordinator/index.js';
import { NO_REPLY } from '../../replication/group/index.js';
import type { ShardReplica } from '../../replication/shard-replica/index.js';
import type { Host } from '../../replication/host/index.js';
import {
  encodeRaiseVersion,
  encodeSetReadOnly,
  encodeSetRules,
  encodeSetWorkLimits,
  type Rule,
  type RuleOptions,
  type ShardRules,
} from '../../shard/kv/index.js';
import { type MetaState, type MetaShard } from '../meta/index.js';
import type { Clock } from '../../foundation/ports/index.js';
import {
  clusterSettingsOf,
  concernsShards,
  rulesOf,
  sumOfReports,
  type ClusterSettings,
  type PrefixRule,
  type RuleReport,
} from '../../foundation/settings/index.js';
import type { ClusterView } from '../membership/index.js';

/** Time until the command is proposed again. */
const RETRY_MS = 2000;
/** A prefix counts as full for this long after it rejected a write. */
const FULL_MS = 60_000;

/** Proposes a command in a log entry of its own. */
function submitAlone(replica: ShardReplica, encode: (w: ByteWriter) => void): void {
  const w = new ByteWriter(256);
  encode(w);
  replica.submitWrite(w.buffer, 0, w.length, NO_REPLY, 0);
}

export interface PrefixRulesDeps {
  readonly host: Pick<Host, 'shards'>;
  readonly view: ClusterView;
  readonly metrics: MetricsRegistry;
}

/**
 * Writes the cluster's prefix rules to the logs of the shards that this node leads, and reports their usage
 * (docs/design/memory.md#prefix-rules).
 */
export class PrefixRules {
  private rules: readonly PrefixRule[] = [];
  private shardRules: readonly Required<RuleOptions>[] = [];
  /** When to next compare a shard's rules with the cluster's current rules. Infinity if they are equal. */
  private compareAtMs = new WeakMap<ShardReplica, { readonly version: number; readonly atMs: MonoMs }>();
  private readonly rejectedAtMs = new WeakMap<Rule, MonoMs>();
  private readonly rejected: Counter;
  private polledAtMs: MonoMs = 0;
  /** Caches the reports until the next poll, because one scrape reads them for several metrics. */
  private scraped: readonly RuleReport[] | null = null;

  constructor(private readonly deps: PrefixRulesDeps) {
    this.onMap(deps.view.state);
    const { metrics } = deps;
    this.rejected = metrics.counter('rule_rejected_total', 'Writes rejected because their prefix was full');
    const ruleGauge = (name: string, help: string, of: (report: RuleReport) => number): void =>
      metrics.gauge(name, help, () =>
        (this.scraped ??= this.reports().filter(concernsShards)).map((report) => ({
          labels: { rule: report.pattern },
          value: of(report),
        })),
      );
    ruleGauge(
      'rule_used_bytes',
      "Memory used by the keys that match a rule's prefix, in the shards led by this node",
      (r) => r.usedBytes,
    );
    ruleGauge('rule_keys', "Number of a rule's keys in the shards led by this node", (r) => r.keys);
    ruleGauge(
      'rule_limit_bytes',
      "A rule's cluster-wide memory limit (0 means no limit)",
      (r) => r.maxMemoryBytes ?? 0,
    );
    ruleGauge(
      'rule_disk_bytes',
      "Disk space used by a rule's cold keys in the shards led by this node",
      (r) => r.diskBytes,
    );
    ruleGauge(
      'rule_disk_limit_bytes',
      "A rule's cluster-wide disk limit (0 means that the rule has no cold tier)",
      (r) => r.maxDiskBytes ?? 0,
    );
    ruleGauge(
      'rule_full_shards',
      'Shards led by this node in which a rule rejected a write in the last minute',
      (r) => r.fullShards,
    );
  }

  onMap(state: MetaState): void {
    this.rules = rulesOf(state.settings);
    this.shardRules = shardRulesOf(this.rules);
    this.compareAtMs = new WeakMap();
  }

  poll(nowMs: MonoMs): void {
    this.polledAtMs = nowMs;
    this.scraped = null;
    for (const replica of this.deps.host.shards()) {
      const applied = replica.kv.rules;
      if (applied.isEmpty && this.shardRules.length === 0) continue;
      for (const rule of applied.list) {
        if (rule.rejectedWrites === 0) continue;
        // Every replica rejects the same writes, so only the leader counts them.
        if (replica.serves) {
          this.rejected.inc(rule.rejectedWrites);
          this.rejectedAtMs.set(rule, nowMs);
        }
        rule.rejectedWrites = 0;
      }
      if (replica.serves) this.propose(replica, applied, nowMs);
    }
  }

  /** Each rule, with its usage in the shards that this node leads. */
  reports(): RuleReport[] {
    const led = [...this.deps.host.shards()].filter(({ serves, kv }) => serves && hasSlots(kv.ownership));
    return this.rules.map((rule) =>
      sumOfReports(
        rule,
        concernsShards(rule) ? led.flatMap((replica) => this.reportOf(rule, replica) ?? []) : [],
      ),
    );
  }

  private reportOf(rule: PrefixRule, { kv }: ShardReplica): RuleReport | null {
    const wanted = ruleOptionsOf(rule);
    const applied = kv.rules.withPrefix(wanted.prefix) ?? null;
    if (applied === null) return null;
    const { bytes, orphanedBytes, bytesInMemory, coldBytes, items, coldItems, isScanning } = applied.usage;
    const limitBytes = applied.bytesMax + applied.diskBytesMax;
    const ownBytes = Math.max(0, (applied.bytesMax === 0 ? coldBytes : bytes) - orphanedBytes);
    return {
      ...rule,
      usedBytes: bytesInMemory,
      diskBytes: coldBytes,
      indexBytes: applied.index?.charge ?? 0,
      indexingShards: applied.index?.isBuilding ? 1 : 0,
      keys: items,
      coldKeys: coldItems,
      appliedShards: hasOptions(applied, wanted) && !isScanning ? 1 : 0,
      fullShards: this.polledAtMs - (this.rejectedAtMs.get(applied) ?? -Infinity) < FULL_MS ? 1 : 0,
      fullestShardRatio: limitBytes === 0 ? 0 : ownBytes / limitBytes,
    };
  }

  /** Proposes the cluster's rules if the shard's rules are older and differ. */
  private propose(replica: ShardReplica, applied: ShardRules, nowMs: MonoMs): void {
    const { mapVersion } = this.deps.view.state;
    if (applied.version >= mapVersion) return;
    const next = this.compareAtMs.get(replica);
    if (next?.version === applied.version && nowMs < next.atMs) return;
    const rules = this.shardRules;
    const isEqual =
      rules.length === applied.list.length &&
      rules.every((wanted) => hasOptions(applied.withPrefix(wanted.prefix), wanted));
    this.compareAtMs.set(replica, { version: applied.version, atMs: isEqual ? Infinity : nowMs + RETRY_MS });
    if (isEqual) return;
    submitAlone(replica, (w) => encodeSetRules(w, { version: mapVersion, rules }));
  }
}

function shardRulesOf(rules: readonly PrefixRule[]): Required<RuleOptions>[] {
  return rules.filter(concernsShards).map(ruleOptionsOf);
}

function ruleOptionsOf(rule: PrefixRule): Required<RuleOptions> {
  const { pattern, ttlMs, maxMemoryBytes, maxDiskBytes, evict, redeliver, ordered } = rule;
  return {
    prefix: encodeUtf8(pattern.slice(0, -1)),
    bytesMax: maxMemoryBytes ?? 0,
    diskBytesMax: maxDiskBytes ?? 0,
    ttlMs: ttlMs ?? 0,
    eviction: evict ?? 'inherited',
    redeliver,
    ordered,
  };
}

/**
 * The commands that update a shard's copies of the settings to this state. During a slot migration,
 * the coordinator sends these commands to the target shards. Otherwise, a target might take over keys before its leader
 * has copied the settings.
 */
export function settingsOfShard(state: MetaState, shard: MetaShard): ShardSettings {
  const { mapVersion: version, clusterVersion } = state;
  const { readOnly, workLimits } = clusterSettingsOf(state);
  const rules = shardRulesOf(rulesOf(state.settings));
  const mode = { isOn: readOnly !== null, writer: readOnly?.writer ?? 0 };
  const commands: Uint8Array[] = [];
  const add = (encode: (w: ByteWriter) => void): void => {
    const w = new ByteWriter(256);
    encode(w);
    commands.push(w.take());
  };
  if (clusterVersion > shard.initialClusterVersion) add((w) => encodeRaiseVersion(w, clusterVersion));
  if (rules.length > 0) add((w) => encodeSetRules(w, { version, rules }));
  if (mode.isOn) add((w) => encodeSetReadOnly(w, { version, ...mode }));
  if (!areSameWorkLimits(workLimits, DEFAULT_WORK_LIMITS))
    add((w) => encodeSetWorkLimits(w, { version, ...workLimits }));
  return { key: JSON.stringify([clusterVersion, rules, mode, workLimits]), commands };
}

function hasOptions(
  rule: Rule | null,
  { bytesMax, diskBytesMax, ttlMs, eviction, redeliver, ordered }: Required<RuleOptions>,
): boolean {
  return (
    rule?.options.bytesMax === bytesMax &&
    (rule.options.diskBytesMax ?? 0) === diskBytesMax &&
    rule.options.ttlMs === ttlMs &&
    rule.options.eviction === eviction &&
    (rule.options.redeliver ?? false) === redeliver &&
    (rule.options.ordered ?? false) === ordered
  );
}

/** Time until the command is proposed again. */
const SWITCH_RETRY_MS = 1000;

export interface ShardSwitchesDeps {
  readonly host: Pick<Host, 'shards'>;
  readonly view: ClusterView;
  readonly clock: Clock;
  readonly metrics: MetricsRegistry;
  readonly workLimits: () => WorkLimits;
}

/**
 * Writes the cluster settings `readOnly` (docs/design/copies.md#read-only-clusters) and `work.*`
 * (docs/design/data.md#the-work-budget) to the logs of the shards that this node leads. Exports the first as a metric.
 */
export class ShardSwitches {
  private retryAtMs = new WeakMap<ShardReplica, MonoMs>();

  constructor(private readonly deps: ShardSwitchesDeps) {
    const { metrics, clock } = deps;
    metrics.gauge(
      'read_only',
      '1 while the cluster is read-only and rejects client writes, otherwise 0',
      () => [{ labels: {}, value: this.settings.readOnly === null ? 0 : 1 }],
    );
    metrics.gauge(
      'follow_lag_seconds',
      'How far this cluster lags behind the source that it follows (0 until it has a complete copy)',
      () => {
        const { copiedUpToMs } = this.settings;
        return [
          { labels: {}, value: copiedUpToMs === 0 ? 0 : Math.max(0, clock.wallMs() - copiedUpToMs) / 1000 },
        ];
      },
    );
  }

  onMap(): void {
    this.retryAtMs = new WeakMap();
  }

  /** A new leader lowers the limit on memory ahead of its first script, which might not fit into this node. */
  onShardRole(replica: ShardReplica): void {
    const limits = replica.kv.workLimits;
    if (!replica.accepts) return;
    const workLimits = this.deps.workLimits();
    const { mapVersion: version } = this.deps.view.state;
    if (limits.version < version && workLimits.requestMemoryBytesMax < limits.requestMemoryBytesMax)
      submitAlone(replica, (w) => encodeSetWorkLimits(w, { version, ...workLimits }));
  }

  poll(nowMs: MonoMs): void {
    const { readOnly } = this.settings;
    const workLimits = this.deps.workLimits();
    const { mapVersion: version } = this.deps.view.state;
    const isOn = readOnly !== null;
    const writer = readOnly?.writer ?? 0;
    for (const replica of this.deps.host.shards()) {
      const { kv } = replica;
      if (!replica.serves) continue;
      const { readOnly: mode, workLimits: limits } = kv;
      const needsMode = mode.version < version && (mode.isOn !== isOn || mode.writer !== writer);
      const needsLimits =
        limits.version < version &&
        !areSameWorkLimits(limits.version === 0 ? DEFAULT_WORK_LIMITS : limits, workLimits);
      if (!(needsMode || needsLimits) || nowMs < (this.retryAtMs.get(replica) ?? -Infinity)) continue;
      this.retryAtMs.set(replica, nowMs + SWITCH_RETRY_MS);
      if (needsMode) submitAlone(replica, (w) => encodeSetReadOnly(w, { version, isOn, writer }));
      if (needsLimits) submitAlone(replica, (w) => encodeSetWorkLimits(w, { version, ...workLimits }));
    }
  }

  private get settings(): ClusterSettings {
    return clusterSettingsOf(this.deps.view.state);
  }
}

/**
 * Writes the cluster version to the shards' logs (docs/internals/formats.md#raising-the-cluster-version). After the
 * meta group raises the version, each shard's leader keeps appending `raiseVersion` to the shard's log until it is
 * applied.
 */
export class ShardVersions {
  /** Groups led by this node that may have an older version, with the time to append the command next. */
  private readonly pending = new Map<GroupId, MonoMs>();
  private readonly w = new ByteWriter(64);

  constructor(
    private readonly host: Pick<Host, 'shard' | 'shards'>,
    private version: number,
  ) {}

  onMap({ clusterVersion }: Pick<MetaState, 'clusterVersion'>): void {
    if (clusterVersion <= this.version) return;
    this.version = clusterVersion;
    for (const replica of this.host.shards()) this.onShardRole(replica);
  }

  onShardRole(replica: ShardReplica): void {
    if (replica.raft.role === 'leader' && this.isBehind(replica)) this.pending.set(replica.group, 0);
  }

  poll(nowMs: MonoMs): void {
    for (const [group, dueMs] of this.pending) if (dueMs <= nowMs) this.raise(group, nowMs);
  }

  private raise(group: GroupId, nowMs: MonoMs): void {
    const replica = this.host.shard(group);
    if (replica === null || replica.raft.role !== 'leader' || !this.isBehind(replica)) {
      this.pending.delete(group);
      return;
    }
    // Wait until the leader has applied all entries from earlier leaders, which may already raise the version.
    if (!replica.serves) return;
    this.pending.set(group, nowMs + RETRY_MS);
    this.w.reset();
    encodeRaiseVersion(this.w, this.version);
    replica.submitWrite(this.w.buffer, 0, this.w.length, NO_REPLY, 0);
  }

  private isBehind({ kv }: ShardReplica): boolean {
    return kv.clusterVersion < this.version;
  }
}
