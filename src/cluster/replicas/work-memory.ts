/**
 * Fits scripts and transactions into this node's memory (docs/design/memory.md#small-machines). A node with less
 * room than the default `work.memoryMax` lists itself in the meta group, which lowers that default for all shards.
 */
import {
  CLUSTER_VERSION_8,
  describeSmallNodes,
  SMALL_NODES_SETTING,
  smallNodesOf,
  type MonoMs,
  type NodeId,
  type WorkLimits,
} from '../../foundation/base/index.js';
import { availableBytesFor, clusterSettingsOf, workMemoryRoom } from '../../foundation/settings/index.js';
import type { ScriptRunner } from '../../shard/kv/index.js';
import type { MemberContext } from '../membership/index.js';
import type { MetaState } from '../meta/index.js';

const RETRY_MS = 500;
const OFF = 'off';

export interface WorkMemoryDeps extends Pick<
  MemberContext,
  'nodeId' | 'host' | 'view' | 'meta' | 'metrics' | 'settings' | 'ports'
> {
  readonly scripts: ScriptRunner;
}

export class WorkMemory {
  /** The highest `work.memoryMax` that fits into this node. */
  private roomBytes = 0;
  private readonly availableBytes: () => number;
  /** The state in which the list was last found to be correct. */
  private checked: MetaState | null = null;
  private listAtMs: MonoMs = 0;

  constructor(private readonly deps: WorkMemoryDeps) {
    const { host, metrics, ports, scripts, settings } = deps;
    const { processMemory } = ports;
    const processes = settings.processes === 'auto' ? 1 : settings.processes;
    // An embedded node has its application's container. 0 means that its size is unknown.
    const machineBytes = processMemory === undefined ? ports.readProcess().machineMemoryBytes : 0;
    this.availableBytes = () => ((processMemory?.limitBytes() ?? machineBytes) || Infinity) / processes;
    this.measureRoom();
    host.largeRequestSlot.machines = () => [...host.all()].map(({ machine }) => machine);
    scripts.nodeMemory = {
      isCrowded: () => host.largeRequestSlot.isCrowded,
      onPause: (usedBytes, limitBytes) => this.onPause(usedBytes, limitBytes),
    };
    metrics.gaugeValue(
      'work_memory_room_bytes',
      "The highest `work.memoryMax` that is sure to fit into this node's container or machine",
      () => this.roomBytes,
    );
    metrics.gauge(
      'work_memory_limit_bytes',
      'The `work.memoryMax` of the shards that this node leads. `source` is `operator` if it was set, and otherwise `default`',
      () => [
        { labels: { source: this.isSet ? 'operator' : 'default' }, value: this.limits.requestMemoryBytesMax },
      ],
    );
  }

  /** The limits for the shards that this node leads. Its own room counts even before it is in the list. */
  get limits(): WorkLimits {
    const { workLimits } = clusterSettingsOf(this.deps.view.state);
    if (this.roomBytes >= workLimits.requestMemoryBytesMax || this.isSet) return workLimits;
    return { ...workLimits, requestMemoryBytesMax: this.roomBytes };
  }

  private get isSet(): boolean {
    return this.deps.view.state.settings.some(({ name }) => name === 'work.memoryMax');
  }

  poll(nowMs: MonoMs): void {
    this.measureRoom();
    const { view, meta, nodeId } = this.deps;
    const { state } = view;
    if (state === this.checked || nowMs < this.listAtMs || state.clusterVersion < CLUSTER_VERSION_8) return;
    const listed = state.settings.find(({ name }) => name === SMALL_NODES_SETTING)?.value ?? OFF;
    // Only `set` can depend on the list that was read, so an empty list is a value too.
    const wanted = smallNodesWith(state, nodeId, this.roomBytes) || OFF;
    if (wanted === listed) {
      this.checked = state;
      return;
    }
    this.listAtMs = Infinity;
    meta.set(
      SMALL_NODES_SETTING,
      wanted,
      (_, result) => {
        this.listAtMs = nowMs + RETRY_MS;
        if (result !== null) view.update(result.state);
      },
      listed,
    );
  }

  /** A container can be resized while it runs. */
  private measureRoom(): void {
    const { host, scripts, settings } = this.deps;
    const roomBytes = workMemoryRoom(settings, this.availableBytes());
    if (roomBytes === this.roomBytes) return;
    this.roomBytes = host.largeRequestSlot.roomBytes = roomBytes;
    scripts.compiled.bytesMax = roomBytes / 4;
    this.checked = null;
  }

  /** See `NodeMemory.onPause`. */
  private onPause(usedBytes: number, limitBytes: number): number {
    const { host, ports, settings } = this.deps;
    host.largeRequestSlot.onPause();
    const hasRoom = ports.processMemory?.makeRoom() ?? true;
    if (hasRoom || Math.min(usedBytes, limitBytes) <= this.roomBytes) return 0;
    return availableBytesFor(settings, limitBytes);
  }
}

/**
 * The list with this node's room, and without the nodes that can't have replicas. A member that is down stays listed,
 * because it will replay the requests that it has missed.
 */
function smallNodesWith({ settings, nodes }: MetaState, own: NodeId, roomBytes: number): string {
  const isMember = (node: NodeId): boolean =>
    nodes.some(({ id, state }) => id === node && (state === 'up' || state === 'draining'));
  const others = smallNodesOf(settings).filter(({ node }) => node !== own);
  return describeSmallNodes([...others, { node: own, roomBytes }].filter(({ node }) => isMember(node)));
}
