/** The calls by which servers find each other, found a cluster, join it, and keep its state up to date. */
import { DEFAULT_WEIGHT } from '../../base/index.js';
import {
  BOOL,
  BYTES,
  enumOf,
  LIST_OF_STRING,
  listOf,
  message,
  optional,
  required,
  ROUNDED32,
  ROUNDED64,
  STRING,
  type FieldType,
  type MessageOf,
} from '../../base/protobuf/index.js';
import { GROUP_ID, NODE_ADDRESSES, NODE_ID, reportedMembers } from './control-fields.js';

const WEIGHT: FieldType<number> = {
  ...ROUNDED32,
  zero: () => DEFAULT_WEIGHT,
  read: (r, wireType, before) => ROUNDED32.read(r, wireType, before) || DEFAULT_WEIGHT,
};

/** A server process that may be or become a node. */
const INSTANCE = message({
  /** Drawn once per data directory. */
  instanceId: [1, STRING],
  addresses: [2, required(NODE_ADDRESSES)],
  /** Cluster versions that its build knows. */
  versions: { min: [3, ROUNDED32], max: [4, ROUNDED32] },
  /** `StartProfile` of its present start. */
  profile: {
    bootNumber: [5, ROUNDED64],
    nonce: [6, STRING],
    labels: [7, LIST_OF_STRING],
    weight: [8, WEIGHT],
  },
});
export interface Instance extends MessageOf<typeof INSTANCE> {}

const HELLO_REQUEST = message({
  from: [1, required<Instance>(INSTANCE)],
  /** Empty while the caller is no member of a cluster. */
  clusterId: [2, STRING],
});
export interface HelloRequest extends MessageOf<typeof HELLO_REQUEST> {}

const HELLO_RESPONSE = message({
  self: [1, required<Instance>(INSTANCE)],
  clusterId: [2, STRING],
  /** Instances without a cluster that the answering one has heard recently, itself included. */
  waiting: [3, listOf<Instance>(INSTANCE)],
});
export interface HelloResponse extends MessageOf<typeof HELLO_RESPONSE> {}

const JOIN_REQUEST = message({
  from: [1, required<Instance>(INSTANCE)],
  /** The cluster of which the caller is a node: a stale address may lead to another one. Empty: none yet. */
  clusterId: [2, STRING],
  /** Passed on by another node: not to be passed on again. */
  forwarded: [3, optional(BOOL)],
});

const JOIN_RESPONSE = message({
  clusterId: [1, STRING],
  nodeId: [2, NODE_ID],
  /** Encoded cluster state (meta/) from which a new member starts. */
  state: [3, BYTES],
});
export interface JoinResponse extends MessageOf<typeof JOIN_RESPONSE> {}

const INIT_REQUEST = message({
  shards: [1, ROUNDED32],
  replicas: [2, ROUNDED32],
  waitMs: [3, ROUNDED32],
  allowFewer: [4, BOOL],
});
export interface InitRequest extends MessageOf<typeof INIT_REQUEST> {}

const INIT_RESPONSE = message({
  clusterId: [1, STRING],
  nodes: [2, listOf(message({ id: [1, NODE_ID], addresses: [2, required(NODE_ADDRESSES)] }))],
  shards: [3, ROUNDED32],
  replicas: [4, ROUNDED32],
});
export interface InitResponse extends MessageOf<typeof INIT_RESPONSE> {}

const FOUND_REQUEST = message({
  /**
   * `claim` asks an instance not to join any other founding; `genesis` makes it a member; `release` sets it
   * free.
   */
  step: [1, enumOf({ claim: 1, genesis: 2, release: 3 })],
  founder: [2, required<Instance>(INSTANCE)],
  /** With `genesis`: which node the callee is, and the encoded first state of the cluster (meta/). */
  nodeId: [3, NODE_ID],
  state: [4, BYTES],
});

const FOUND_RESPONSE = message({
  accepted: [1, BOOL],
  /** When not accepted: why, in words for an operator. */
  reason: [2, STRING],
});

const REPORT_REQUEST = message({
  group: [1, GROUP_ID],
  /** With version 0 the call reports nothing, and only asks for the state. */
  members: reportedMembers(2),
  /** Passed on by another node: not to be passed on again. */
  forwarded: [5, optional(BOOL)],
});

const REPORT_RESPONSE = message({
  /** Encoded cluster state (meta/) after the report. */
  state: [1, BYTES],
});

const JOIN_TOKEN_REQUEST = message({ validMs: [1, ROUNDED64] });
const JOIN_TOKEN_RESPONSE = message({ token: [1, STRING], expiresMs: [2, ROUNDED64] });

export const MEMBERSHIP_CALLS = {
  hello: { request: HELLO_REQUEST, response: HELLO_RESPONSE },
  /** Makes an instance a node of the cluster, or reports another start of one. */
  join: { request: JOIN_REQUEST, response: JOIN_RESPONSE },
  /** For administrators only: with the token a server can become a node. */
  joinToken: { request: JOIN_TOKEN_REQUEST, response: JOIN_TOKEN_RESPONSE },
  init: { request: INIT_REQUEST, response: INIT_RESPONSE },
  /** From the node that founds a cluster to those that are to be in it. */
  found: { request: FOUND_REQUEST, response: FOUND_RESPONSE },
  /** From the leader of a group to the leader of the meta group: the group's configuration. */
  report: { request: REPORT_REQUEST, response: REPORT_RESPONSE },
};
