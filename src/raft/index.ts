/** The entry of the consensus core. api.ts has its methods, types.ts its data. */
export type * from './api.js';
export type * from './trace/trace-events.js';
export * from './types.js';
export { areLarge, SMALL_ENTRIES_BYTES_MAX, totalBytes } from './log/entry-size.js';
export { isJoint } from './membership/configuration-change.js';
export { transferCandidates, transferLag } from './election/transfer-candidates.js';
export { homeOf, isMember, isVoter, membersOf, NO_CONFIGURATION } from './membership/membership.js';
export { quorumVote } from './membership/quorum.js';
export { createRaft } from './raft.js';
export { describeConfiguration, describeEntries, describeMessage } from './trace/describe.js';
