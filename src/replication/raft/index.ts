/** Public exports of the Raft core. See api.ts for the methods and types.ts for the data types. */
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
export { describeConfiguration, describeEntries, describeMessage, summarizeMessage } from './describe.js';
