/** Errors for problems with a backup's files or its target. */
import {
  QuorateError,
  UnknownSnapshotFormat,
  UnknownVersionError,
  type ErrorReason,
} from '../../foundation/base/index.js';
import { UnknownCheckpointVersion } from '../../replication/codec/index.js';

/** A problem with the target or its files. Unlike errors from the cluster, it isn't worth retrying. */
export class TargetError extends QuorateError {
  constructor(code: ErrorReason, message: string, next: string) {
    super(code, message, { next });
  }
}

/** One file is corrupt or missing. */
export class CorruptFileError extends TargetError {
  constructor(
    readonly file: string,
    what: string,
  ) {
    super('BAD_BACKUP', `${file} ${what}`, USE_ANOTHER);
  }
}

const USE_ANOTHER = 'use another backup: list them with quorate backup list, and choose one with --backup ID';

/** `what` follows the file name in the message, as in "is missing". */
export function corrupt(file: string, what: string): TargetError {
  return new CorruptFileError(file, what);
}

export function newerVersionError(file: string, what: string): TargetError {
  const next = 'use the version of quorate that created the backup, or a newer one';
  return new TargetError('UNSUPPORTED_VERSION', `${file} ${what}`, next);
}

export function olderFormatError(file: string, found: number, known: number): TargetError {
  // The CLI appends this cluster's connection options to commands in the `next` hint. `quorate export` must run against
  // the old cluster, so that command goes in the message instead.
  const what =
    `${file} has format ${found}, and this build reads only format ${known}. Nothing was changed. To keep the data, ` +
    'restore it with the old build and run `quorate export` there, then run `quorate import` with this build';
  const next = 'see docs/operations/upgrades.md';
  return new TargetError('UNSUPPORTED_VERSION', what, next);
}

/** `doing` is a phrase such as `writing FILE`. A `QuorateError` is returned unchanged. */
export function asTargetError(error: unknown, doing: string, target: string): QuorateError {
  if (QuorateError.is(error)) return error;
  const { code = '', name, message } = error as NodeJS.ErrnoException;
  const what = `${doing} in ${target} failed: ${message || code || name}`;
  if (/ENOSPC|EDQUOT|QuotaExceeded|StorageFull/.test(`${code} ${name}`))
    return new TargetError(
      'DISK_FULL',
      what,
      'the target is full: free up space, or keep fewer backups (--keep)',
    );
  const next = target.startsWith('s3://')
    ? 'check the bucket, and AWS_REGION, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL (docs/operations/backups.md)'
    : 'check that the directory exists and that this user can read and write it';
  return new TargetError('UNAVAILABLE', what, next);
}

export function decoding<T>(name: string, decode: () => T): T {
  try {
    return decode();
  } catch (error) {
    throw asCorruptFileError(name, error);
  }
}

export function asCorruptFileError(name: string, error: unknown): QuorateError {
  if (QuorateError.is(error)) return error;
  const { message } = error as Error;
  const isNewer = [UnknownCheckpointVersion, UnknownSnapshotFormat, UnknownVersionError].some(
    (kind) => error instanceof kind,
  );
  return isNewer
    ? newerVersionError(name, `can't be read: ${message}`)
    : corrupt(name, `is corrupt: ${message}`);
}
