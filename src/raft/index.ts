/** The entry of the consensus core. api.ts has its methods, types.ts its data. */
export type * from './api.js';
export type * from './trace-events.js';
export * from './types.js';
export { areLarge, SMALL_ENTRIES_BYTES_MAX, totalBytes } from './log.js';
export {
  homeOf,
  isJoint,
  isMember,
  isVoter,
  membersOf,
  NO_CONFIGURATION,
  quorumVote,
} from './configuration.js';
export { transferCandidates, transferLag } from './election.js';
export { createRaft } from './raft.js';
export { describeConfiguration, describeEntries, describeMessage } from './describe.js';
