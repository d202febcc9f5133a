/** Storage errors. Callers branch on `code`, and the message is for operators. */
import { isError } from '../../foundation/base/index.js';
export type StorageErrorCode =
  /** The data directory was written by a newer version of Quorate. */
  | 'NEWER_FORMAT'
  /** The data directory has an older format that this build can't read. */
  | 'OLD_FORMAT'
  /** The data directory's FORMAT file isn't a Quorate format file. */
  | 'UNKNOWN_FORMAT'
  /** The data directory is encrypted, and its master key wasn't given. */
  | 'WRONG_KEY'
  /**
   * The log is empty, but the watermark file, which records the last durable batch, shows that batches were written.
   * The log must have been removed or replaced.
   */
  | 'LOG_MISSING'
  /** The data directory was removed or replaced while the node was running. */
  | 'DIRECTORY_GONE'
  /** A node-level record, such as the node's identity, is corrupt, so the node can't start. */
  | 'CORRUPT_NODE_RECORD'
  /** A log entry is corrupt. */
  | 'CORRUPT_ENTRY'
  /** A cold tier record is missing or corrupt. */
  | 'CORRUPT_COLD_RECORD'
  /** The file of a recorded checkpoint doesn't exist. */
  | 'MISSING_CHECKPOINT'
  /** The checkpoint file is empty. */
  | 'EMPTY_CHECKPOINT'
  /** The checkpoint file ends before its footer. */
  | 'TRUNCATED_CHECKPOINT'
  /** The checkpoint file, or the state in it, has a format that this build doesn't know. */
  | 'UNKNOWN_CHECKPOINT_VERSION'
  /** The checkpoint file is valid, but has an unexpected group, index or term. */
  | 'FOREIGN_CHECKPOINT'
  /** The checkpoint file failed some other check. */
  | 'CORRUPT_CHECKPOINT'
  /** A chunk of a checkpoint transfer is out of order, or the file doesn't match what was announced. */
  | 'BAD_TRANSFER'
  | 'ABORTED'
  | 'CLOSED';

export class StorageError extends Error {
  override readonly name = 'StorageError';

  constructor(
    readonly code: StorageErrorCode,
    message: string,
    options?: { cause?: unknown },
  ) {
    super(message, options);
  }
}

/** Whether an `OrderedStore` failed because its files are damaged, rather than for a reason that may go away. */
export function isCorruption(error: Error): boolean {
  const { code } = error as { code?: unknown };
  return code === 'CORRUPT' || code === 'LOG_UNUSABLE';
}

/** Converts a caught value into an `Error`. */
export function toError(thrown: unknown): Error {
  return isError(thrown) ? thrown : new Error(String(thrown));
}
