/** The encoding of a shard's requests and results, and of the RESP replies that the results become. */
export * from './arguments.js';
export * from './command-encoding.js';
export * from './connection-encoding.js';
export * from './messages.js';
export * from './resp/error-texts.js';
export * from './resp/reply-writer.js';
export * from './resp/sliced-encoder.js';
export * from './result.js';
export * from './result-buffers.js';
export * from './slot-migration-encoding.js';
export * from './transaction-encoding.js';
export * from './watch-encoding.js';
export {
  amountOf,
  combineAmounts,
  encodeLowerWithheld,
  encodeReadWithheld,
  putWithheldStatus,
  readAmounts,
  readWithheldStatus,
  type RuleAmounts,
  type WithheldStatus,
} from './withheld-encoding.js';
