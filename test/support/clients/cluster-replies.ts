/** Fake coordinator responses and a control client that returns them, for CLI tests. */
import type {
  ClusterResponse,
  ControlClient,
  ControlFailure,
  ControlMethod,
  ManageResponse,
  MoveInfo,
  NodeInfo,
  PlanInfo,
} from '../../../src/foundation/ports/index.js';

export function makeNode(id: number, more: Partial<NodeInfo> = {}): NodeInfo {
  const addresses = {
    grpc: `n${id}:1`,
    peer: `n${id}:2`,
    resp: `n${id}:3`,
    http: `n${id}:4`,
    respMoved: '',
    respSentinel: '',
  };
  const versions = { min: 1, max: 3 };
  return {
    id,
    state: 'up',
    isAlive: true,
    unreachableFrom: [],
    isFlapping: false,
    addresses,
    labels: [],
    weight: 100,
    bootNumber: 1,
    versions,
    replicas: 2,
    leaders: 1,
    ...more,
  };
}

export function makeMove(group: number, more: Partial<MoveInfo> = {}): MoveInfo {
  return {
    group,
    add: [{ node: 4, replica: 0 }],
    drop: [{ node: 1, replica: 1 }],
    phase: 'planned',
    note: '',
    sinceMs: 0,
    totalBytes: 0,
    sentBytes: 0,
    entriesBehind: 0,
    bytesPerSecond: 0,
    leftMs: 0,
    ...more,
  };
}

export function makePlan(id: number, more: Partial<PlanInfo> = {}): PlanInfo {
  const moves = [makeMove(1)];
  return { id, kind: 'drain', state: 'running', node: 1, note: '', begunMs: 5, endedMs: 0, moves, ...more };
}

/** A three-node cluster. Every node has a replica of the meta group and of both shards. */
export function makeCluster(more: Partial<ClusterResponse> = {}): ClusterResponse {
  const replicas = [1, 2, 3].map((node) => ({ replica: node, node, isLearner: false }));
  const shard = { configurationVersion: 1, replicas };
  return {
    clusterId: 'c1',
    clusterVersion: 3,
    mapVersion: 9,
    coordinator: 2,
    readOnly: '',
    copiedUpToMs: 0,
    replicas: 3,
    nodes: [makeNode(1), makeNode(2), makeNode(3)],
    shards: [
      { ...shard, id: 0, firstSlot: 0, lastSlot: 0, leader: 2 },
      { ...shard, id: 1, firstSlot: 0, lastSlot: 8191, leader: 1 },
      { ...shard, id: 2, firstSlot: 8192, lastSlot: 16_383, leader: 3 },
    ],
    plans: [],
    ...more,
  };
}

export interface Asked {
  readonly address: string;
  readonly method: ControlMethod;
  readonly request: unknown;
}

/** A call's outcome: a response, or a failure (which has a `code`). */
type Outcome = ClusterResponse | ManageResponse | ControlFailure | object;

/** Answers the calls of `quorate status` and `quorate doctor`. The nodes that are alive have no problems of their own. */
export function replyAs(cluster: ClusterResponse, { address, method }: Asked): Outcome {
  const node = cluster.nodes.find(({ addresses }) => addresses.grpc === address);
  if (node?.isAlive === false) return { code: 'UNAVAILABLE', message: 'gone' };
  if (method === 'status')
    return { clusterId: cluster.clusterId, nodeId: node?.id ?? 1, ready: true, missing: [], json: '' };
  if (method === 'nodeLoad') return { metricsPage: '' };
  return method === 'cluster' ? cluster : { settings: [], advice: [], stuck: [], silentNodes: [] };
}

export class FakeCluster implements ControlClient {
  readonly asked: Asked[] = [];

  constructor(private readonly reply: (asked: Asked) => Outcome) {}

  call: ControlClient['call'] = (address, method, request, _deadlineMs, done) => {
    const asked = { address, method, request };
    this.asked.push(asked);
    const outcome = this.reply(asked);
    queueMicrotask(() => {
      if ('code' in outcome) done(outcome as ControlFailure, null);
      else done(null, outcome as never);
    });
  };

  /** The requests for plans. */
  get planRequests(): unknown[] {
    return this.asked.filter(({ method }) => method === 'manage').map(({ request }) => request);
  }
}
