/**
 * This node's own responses to the calls in monitor.proto. The responses include all key names. Names that the user may
 * not see are removed afterward (access/call-permissions.ts).
 */
import type { Memory } from '../../cluster/replicas/index.js';
import type { AccessControl } from '../access/index.js';
import type { RespServer } from '../api/index.js';
import { SLOT_COUNT, type NodeId, type WallMs } from '../../foundation/base/index.js';
import type { NodeLimits } from '../../cluster/coordinator/index.js';
import type { Host } from '../../replication/host/index.js';
import { KeySampler, LOAD_STEP_MS, SLOTS_PER_RANGE } from '../../shard/kv/index.js';
import type { MetaState } from '../../cluster/meta/index.js';
import type {
  ClientInfo,
  ClientsResponse,
  Clock,
  SlotLoadResponse,
  SlowCommandsResponse,
  TopKeysResponse,
  UsageResponse,
} from '../../foundation/ports/index.js';
import { clusterSettingsOf } from '../../foundation/settings/index.js';
import type { ClusterView } from '../../cluster/membership/index.js';
import { TOP_KEYS_MAX, type BigKeys, type BigKeysResult } from './big-keys.js';
import type { LimitMeter } from './limit-meter.js';
import type { ShardMeter } from './shard-usage.js';
import type { TransactionWatch } from './transaction-watch.js';

const NO_BIG_KEYS: BigKeysResult = { big: [], searchedKeys: 0, totalKeys: 0 };
/** Client names are truncated to this length, because clients choose their own names, which can be very long. */
const NAME_LENGTH_MAX = 128;

const SLOT_USES_MS = 300_000;

export interface NodeStatsDeps {
  readonly nodeId: NodeId;
  readonly view: Pick<ClusterView, 'map'>;
  readonly clock: Clock;
  readonly memory: Pick<Memory, 'replicaMemory'>;
  /** The memory limits in this node's own settings. */
  readonly limits: NodeLimits;
  readonly access: { readonly control: AccessControl };
  readonly resp: RespServer;
  readonly sampling: KeySampling;
  readonly bigKeys: BigKeys;
  readonly limitMeter: LimitMeter;
  readonly shards: ShardMeter;
  readonly transactions: TransactionWatch;
}

export class NodeStats {
  constructor(private readonly deps: NodeStatsDeps) {}

  topKeys(withBigKeys: boolean, done: (response: TopKeysResponse) => void): void {
    const { sampling, bigKeys, view } = this.deps;
    const reply = (found: BigKeysResult): void => {
      const { keys, ...totals } = sampling.sampler.hotKeys.top(TOP_KEYS_MAX);
      const hot = keys.map(({ slot, samples: _, ...counts }) => {
        return { ...counts, isHidden: false, shard: view.map.shardIdOfSlot(slot) };
      });
      done({ isSampling: sampling.isOn, ...totals, hot, ...found, silentNodes: [] });
    };
    if (withBigKeys) bigKeys.find(reply);
    else reply(NO_BIG_KEYS);
  }

  slotLoad(sinceMs: WallMs): SlotLoadResponse {
    const { sampler, isOn: isSampling } = this.deps.sampling;
    const steps = sampler.slotLoad.since(sinceMs);
    return { isSampling, stepMs: LOAD_STEP_MS, slotsPerRange: SLOTS_PER_RANGE, steps, silentNodes: [] };
  }

  slowCommands(limit: number): SlowCommandsResponse {
    const { nodeId: node, resp } = this.deps;
    const commands = resp.statistics.slowLog.newest(limit).map(({ micros, args, clientName, ...slow }) => ({
      ...slow,
      node,
      atMs: Math.floor(slow.atMs),
      durationMicros: micros,
      command: (args[0] ?? '').toLowerCase(),
      args: args.slice(1).map((text) => Uint8Array.from(text, (character) => character.charCodeAt(0))),
      isHidden: false,
      clientName: clientName.slice(0, NAME_LENGTH_MAX),
    }));
    return { commands, silentNodes: [] };
  }

  clients(): ClientsResponse {
    const { nodeId: node, resp, access, clock } = this.deps;
    const nowMs = clock.monoMs();
    const clients = [...resp.clients()].map((connection): ClientInfo => {
      const { id, client, lastCommand, unsentBytes } = connection;
      return {
        ...{ node, id, protocol: 'resp', address: connection.remoteAddress, user: client.userName },
        name: client.name.slice(0, NAME_LENGTH_MAX),
        library: `${client.libraryName} ${client.libraryVersion}`.trim().slice(0, NAME_LENGTH_MAX),
        ageMs: Math.floor(nowMs - connection.connectedMs),
        idleMs: Math.floor(nowMs - connection.activeMs),
        ...{ lastCommand, pendingCommands: connection.pendingCount, unsentBytes, database: client.database },
        subscriptions: client.subscriptions?.count ?? 0,
      };
    });
    for (const { principal, client } of access.control.logins()) {
      const { protocol, address, name = '', sinceMs = nowMs } = client;
      const known = { node, protocol, address, user: principal.name, ageMs: Math.floor(nowMs - sinceMs) };
      if (protocol !== 'resp') clients.push({ ...EMPTY_CLIENT_FIELDS, ...known, name });
    }
    return { clients, total: clients.length, silentNodes: [] };
  }

  usage(shardsOnly = false): UsageResponse {
    const { nodeId: node, sampling, limits, limitMeter, shards, transactions } = this.deps;
    const { prefixes } = sampling.sampler;
    const { bytesMax: memoryBytesMax, itemsMax: memoryItemsMax } = limits;
    return {
      node,
      windowMs: prefixes.windowMs,
      prefixes: shardsOnly ? [] : prefixes.all(),
      shards: shards.usage(),
      conflicts: shardsOnly ? undefined : transactions.usage(),
      memoryBytesMax,
      memoryItemsMax,
      replicas: this.deps.memory.replicaMemory,
      limits: shardsOnly ? [] : limitMeter.usage(),
    };
  }

  /** The number of key reads and writes on this node in the last `SLOT_USES_MS`, per slot range. */
  slotUses(): number[] {
    const { sampling, clock } = this.deps;
    const steps = sampling.sampler.slotLoad.since(clock.wallMs() - SLOT_USES_MS);
    return Array.from({ length: SLOT_COUNT / SLOTS_PER_RANGE }, (_, range) => {
      const uses = steps.reduce(
        (sum, { reads, writes }) => sum + (reads[range] ?? 0) + (writes[range] ?? 0),
        0,
      );
      return Math.min(uses, 0xffff_ffff);
    });
  }
}

const EMPTY_CLIENT_FIELDS = {
  id: 0,
  name: '',
  library: '',
  idleMs: 0,
  lastCommand: '',
  pendingCommands: 0,
  unsentBytes: 0,
  database: 0,
  subscriptions: 0,
};

/** The settings that determine which keys are kept, and for how long. */
const RETENTION_SETTING = /^(memory\.|eviction\.|rule:)/;

export interface KeySamplingDeps {
  readonly host: Pick<Host, 'shards'>;
  readonly view: Pick<ClusterView, 'state'>;
  readonly clock: Clock;
}

/** Attaches the node's key sampler to its replicas while `keys.sampling` is on, and advances the sampler's clock. */
export class KeySampling {
  readonly sampler = new KeySampler();
  private retention: string;

  constructor(private readonly deps: KeySamplingDeps) {
    this.retention = retentionOf(deps.view.state);
  }

  get isOn(): boolean {
    return clusterSettingsOf(this.deps.view.state).samplesKeys;
  }

  onMap(state: MetaState): void {
    const retention = retentionOf(state);
    if (retention !== this.retention) this.sampler.restartPrefixes();
    this.retention = retention;
  }

  poll(): void {
    const { sampler, isOn } = this;
    let [items, charge] = [0, 0];
    for (const { kv } of this.deps.host.shards()) {
      kv.setSampler(isOn ? sampler : null);
      items += kv.itemCount;
      charge += kv.charge;
    }
    if (!isOn) sampler.clear();
    sampler.advance(Math.floor(this.deps.clock.wallMs()), items, charge);
  }
}

function retentionOf({ settings }: MetaState): string {
  return JSON.stringify(settings.filter(({ name }) => RETENTION_SETTING.test(name)));
}
