/** What this node alone answers to the calls of monitor.proto. Key names are hidden later, for each user. */
import type { AccessControl } from '../../access/index.js';
import type { RespServer } from '../../api/index.js';
import type { NodeId, WallMs } from '../../base/index.js';
import type { NodeLimits } from '../../coordinator/index.js';
import { LOAD_STEP_MS, SLOTS_PER_RANGE } from '../../kv/index.js';
import type {
  ClientInfo,
  ClientsResponse,
  Clock,
  SlotLoadResponse,
  SlowCommandsResponse,
  TopKeysResponse,
  UsageResponse,
} from '../../ports/index.js';
import type { ClusterView } from '../cluster/cluster-view.js';
import type { DiskTrend } from './advice/disk-trend.js';
import { TOP_KEYS_MAX, type BigKeys, type BigKeysResult } from './big-keys.js';
import type { KeySampling } from './key-sampling.js';

const NO_BIG_KEYS: BigKeysResult = { big: [], searchedKeys: 0, totalKeys: 0 };
/** A client chooses its name, and may make it very long. */
const NAME_LENGTH_MAX = 128;

export interface NodeFiguresDeps {
  readonly nodeId: NodeId;
  readonly view: Pick<ClusterView, 'map'>;
  readonly clock: Clock;
  /** The limits of memory in this node's own settings. */
  readonly limits: NodeLimits;
  readonly access: { readonly control: AccessControl };
  readonly resp: RespServer;
  readonly sampling: KeySampling;
  readonly bigKeys: BigKeys;
  readonly diskTrend: DiskTrend;
}

export class NodeFigures {
  constructor(private readonly deps: NodeFiguresDeps) {}

  topKeys(withBigKeys: boolean, done: (response: TopKeysResponse) => void): void {
    const { sampling, bigKeys, view } = this.deps;
    const answer = (found: BigKeysResult): void => {
      const { keys, ...totals } = sampling.sampler.hotKeys.top(TOP_KEYS_MAX);
      const hot = keys.map(({ slot, samples: _, ...counts }) => {
        return { ...counts, isHidden: false, shard: view.map.shardIdOfSlot(slot) };
      });
      done({ isSampling: sampling.isOn, ...totals, hot, ...found, silentNodes: [] });
    };
    if (withBigKeys) bigKeys.find(answer);
    else answer(NO_BIG_KEYS);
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
      const { protocol, address, sinceMs = nowMs } = client;
      const known = { node, protocol, address, user: principal.name, ageMs: Math.floor(nowMs - sinceMs) };
      if (protocol !== 'resp') clients.push({ ...UNKNOWN_OF_CALLERS, ...known });
    }
    return { clients, total: clients.length, silentNodes: [] };
  }

  usage(): UsageResponse {
    const { nodeId: node, sampling, limits, diskTrend } = this.deps;
    const { prefixes } = sampling.sampler;
    const { bytesMax: memoryBytesMax, itemsMax: memoryItemsMax } = limits;
    const { spareBytes: diskSpareBytes, bytesPerHour: diskBytesPerHour } = diskTrend;
    const space = { memoryBytesMax, memoryItemsMax, diskSpareBytes, diskBytesPerHour };
    return { node, windowMs: prefixes.windowMs, prefixes: prefixes.all(), ...space };
  }
}

const UNKNOWN_OF_CALLERS = {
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
