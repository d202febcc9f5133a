/** The call by which a node gets the figures of the others, for the HTTP API and the console (node/listeners/load-history.ts). */
import {
  BOOL,
  LIST_OF_UINT32,
  listOf,
  message,
  ROUNDED32,
  ROUNDED64,
  STRING,
  type MessageOf,
} from '../../base/protobuf/index.js';
import { GROUP_ID } from './control-fields.js';

/** What a node has served in about two seconds. */
const LOAD_SAMPLE = message({
  durationMs: [1, ROUNDED32],
  requests: [2, ROUNDED64],
  errors: [3, ROUNDED64],
  /** These four count keys. */
  reads: [4, ROUNDED64],
  hits: [5, ROUNDED64],
  writes: [6, ROUNDED64],
  evicted: [7, ROUNDED64],
  /** The memory of all its replicas at the end of that time. */
  memoryBytes: [8, ROUNDED64],
  /** The number of requests in each bucket of `LATENCY_BUCKETS_SECONDS`, and last of those above all. */
  latencies: [9, LIST_OF_UINT32],
});
export interface LoadSample extends MessageOf<typeof LOAD_SAMPLE> {}

const NODE_LOAD_REQUEST = message({
  /** How many of the newest samples are wanted. */
  samples: [1, ROUNDED32],
  withMetricsPage: [2, BOOL],
});
export interface NodeLoadRequest extends MessageOf<typeof NODE_LOAD_REQUEST> {}

const NODE_LOAD_RESPONSE = message({
  /** The oldest first. */
  samples: [1, listOf<LoadSample>(LOAD_SAMPLE)],
  /** The shards that this node leads. */
  shards: [2, listOf(message({ shard: [1, GROUP_ID], items: [2, ROUNDED64], bytes: [3, ROUNDED64] }))],
  /** 0: there is no limit. */
  memoryLimitBytes: [3, ROUNDED64],
  diskFreeBytes: [4, ROUNDED64],
  logBytes: [5, ROUNDED64],
  connections: [6, ROUNDED32],
  /** How far the slowest replica is behind a leader on this node. */
  lagEntries: [7, ROUNDED64],
  /** The text of `/metrics`, if it was asked for. */
  metricsPage: [8, STRING],
});
export interface NodeLoadResponse extends MessageOf<typeof NODE_LOAD_RESPONSE> {}

export const LOAD_CALLS = {
  /** From node to node. */
  nodeLoad: { request: NODE_LOAD_REQUEST, response: NODE_LOAD_RESPONSE },
};
