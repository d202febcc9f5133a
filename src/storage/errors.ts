/** Errors of storage. The composition root decides by `code`; the message is for operators. */
import { isError } from '../base/index.js';
export type StorageErrorCode =
  /** The folder was written by a newer version of the program. */
  | 'NEWER_FORMAT'
  /** The folder has an older format, which this build doesn't read. */
  | 'OLD_FORMAT'
  /** The folder's FORMAT file is not one of Quorate. */
  | 'UNKNOWN_FORMAT'
  /** According to the watermark there were batches, but the log is empty: it was removed or replaced. */
  | 'LOG_MISSING'
  /** The data folder was removed or replaced while the node ran. */
  | 'FOLDER_GONE'
  /** A record of the node itself (identity, fences) is damaged, so that the node can't start. */
  | 'DAMAGED_NODE_RECORD'
  /** A log entry is not the same as when it was written. */
  | 'DAMAGED_ENTRY'
  /** A record of the cold tier is missing, or not the same as when it was written. */
  | 'DAMAGED_COLD_RECORD'
  /** The file of a recorded checkpoint doesn't exist. */
  | 'MISSING_CHECKPOINT'
  /** The checkpoint file is empty. */
  | 'EMPTY_CHECKPOINT'
  /** The checkpoint file ends before its footer. */
  | 'TRUNCATED_CHECKPOINT'
  /** The checkpoint file, or the state in it, has a format that this build doesn't know. */
  | 'UNKNOWN_CHECKPOINT_VERSION'
  /** The checkpoint file is valid, but of another group, index or term than expected. */
  | 'FOREIGN_CHECKPOINT'
  /** A checkpoint file fails any other of its checks. */
  | 'DAMAGED_CHECKPOINT'
  /** A chunk of a checkpoint transfer doesn't continue the last one, or the file isn't the announced one. */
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

/** For `catch`: turns what was thrown into an `Error`. */
export function toError(thrown: unknown): Error {
  return isError(thrown) ? thrown : new Error(String(thrown));
}
