/** A node's identity, its view of the cluster, and its calls to other nodes. */
export {
  STILL_STARTING,
  advertisedAddress,
  advertisedResp,
  checkAdvertisedAddress,
  AddressProblems,
} from './addresses.js';
export { ownClusterOf, UninitializedNode } from './bootstrap.js';
export { SecretKeeper } from './cluster-secret.js';
export { ClusterView, type MemberLiveness } from './cluster-view.js';
export { createMembership, type MembershipParts } from './create-membership.js';
export type { ElectionWaits } from './election-waits.js';
export type { Gossip } from './gossip.js';
export { nameGroups } from './group-names.js';
export type { CallHandlers, MemberContext, MemberCore } from './member-context.js';
export {
  leadingMetaReplica,
  logLostHistory,
  META_CALL_MS,
  proposeToMeta,
  type MetaClient,
  type MetaResult,
} from './meta-client.js';
export {
  askAllStatuses,
  askStatuses,
  callNode,
  formatRejection,
  isForwarded,
  nameOf,
  noLeaderOf,
  surveyReplicas,
  type FoundReplica,
  type NodeCalls,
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
export type { NodeService } from './node-service.js';
export type { NodeStatus, ReplicaStatus, WaitingShards } from './node-status.js';
export type { PeerRegistry } from './peer-registry.js';
export { giveUpMembership, type NodeRegistration } from './registration.js';
export { servingGroups, type ServedGroups } from './served-groups.js';
