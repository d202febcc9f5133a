/**
 * The calls that look into one node's process (proto/quorate/v1/monitor.proto, docs/logs.md). Any member passes them on to the
 * member that `node` names; 0 is the member that is asked.
 */
import {
  BOOL,
  BYTES,
  LIST_OF_STRING,
  listOf,
  message,
  ROUNDED32,
  ROUNDED64,
  STRING,
  type MessageOf,
} from '../../base/protobuf/index.js';
import { NODE_ID, WALL_MS } from './control-fields.js';

export const LOG_LEVEL_MS_MAX = 24 * 3_600_000;
export const PROFILE_MS_MAX = 300_000;

const COMPONENT_LEVEL = message({
  component: [1, STRING],
  level: [2, STRING],
  /** 0: it is the level of the node's settings. */
  endsInMs: [3, ROUNDED32],
});
export interface ComponentLevel extends MessageOf<typeof COMPONENT_LEVEL> {}

const TRACED_COMMAND = message({
  atMs: [1, WALL_MS],
  correlationId: [2, STRING],
  address: [3, STRING],
  command: [4, STRING],
  /** The first 256 bytes of its first key; empty if it has none, or if `isHidden`. */
  key: [5, BYTES],
  isHidden: [6, BOOL],
  durationMicros: [7, ROUNDED64],
  /** The code of its error, or empty. */
  error: [8, STRING],
  /** Its stages on this node, such as `fsync=0.8ms commit=1.2ms`. */
  stages: [9, STRING],
});
export interface TracedCommand extends MessageOf<typeof TRACED_COMMAND> {}

const TRACED_COMMANDS = message({
  commands: [1, listOf<TracedCommand>(TRACED_COMMAND)],
  /** How many more there were than the node keeps between two calls. */
  skipped: [2, ROUNDED32],
});
export interface TracedCommands extends MessageOf<typeof TRACED_COMMANDS> {}

export const DEBUG_CALLS = {
  logLevel: {
    request: message({
      node: [1, NODE_ID],
      /** Each is `COMPONENT=LEVEL`. The component may be `all`, and the level `default`. Without any, nothing changes. */
      levels: [2, LIST_OF_STRING],
      forMs: [3, ROUNDED32],
    }),
    response: message({ levels: [1, listOf<ComponentLevel>(COMPONENT_LEVEL)] }),
  },
  traceClient: { request: message({ node: [1, NODE_ID], address: [2, STRING] }), response: TRACED_COMMANDS },
  profile: {
    request: message({ node: [1, NODE_ID], isOfHeap: [2, BOOL], durationMs: [3, ROUNDED32] }),
    response: message({ gzip: [1, BYTES] }),
  },
  nodeReport: {
    request: message({ node: [1, NODE_ID] }),
    response: message({
      /** JSON with the node's version, process and settings. */
      facts: [1, STRING],
      metricsPage: [2, STRING],
      logLines: [3, LIST_OF_STRING],
    }),
  },
};
