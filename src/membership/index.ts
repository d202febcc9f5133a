/** Level 7 (see docs/architecture.md): a node's identity, its view of the cluster, and its calls to other nodes. */
export {
  STILL_STARTING,
  advertisedAddress,
  advertisedResp,
  checkAdvertisedAddress,
  AddressProblems,
} from './addresses.js';
export { ownClusterOf, UninitializedNode } from './bootstrap.js';
export { SecretKeeper } from './cluster-secret.js';
export { ClusterView, MemberLiveness } from './cluster-view.js';
export { Directory } from './directory.js';
export { LeaderHintCache, Gossip } from './gossip.js';
export { nameGroups } from './group-names.js';
export {
  leadingMetaReplica,
  logLostHistory,
  proposeToMeta,
  MetaClient,
  type MetaResult,
} from './meta-client.js';
export {
  askStatuses,
  callNode,
  formatRejection,
  greet,
  isForwarded,
  nameOf,
  noLeaderOf,
  surveyReplicas,
  type FoundReplica,
  NodeCalls,
  type Replied,
} from './node-calls.js';
export {
  VALUE_BOOT,
  VALUE_FENCE,
  VALUE_HINTS,
  VALUE_INSTANCE,
  VALUE_MEMBER,
  VALUE_REJECTION,
  decodeMembership,
  decodeNumber,
  encodeMembership,
  encodeNumber,
  encodeRejection,
  encodeText,
  identityOf,
  rejectionToBootstrap,
  resetIdentity,
  storedRejectionOf,
  type Identity,
  type Membership,
} from './node-identity.js';
export { type NodeService } from './node-service.js';
export { type NodeStatus, type ReplicaStatus } from './node-status.js';
export { PeerRegistry } from './peer-registry.js';
export { FATAL_REJECTIONS, giveUpMembership, NodeRegistration } from './registration.js';
export { SeedNodes } from './seed-nodes.js';
export { createServedGroups, servingGroups, type ServedGroups } from './served-groups.js';
