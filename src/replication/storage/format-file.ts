/**
 * The data directory's FORMAT file. It is read before anything else is opened, so that a build never touches a
 * directory whose format it doesn't know. The file is written atomically with a rename.
 *
 *   quorate format 25
 *   cluster version 7
 *
 * The first line identifies the directory layout. Only its number differs between formats, so any build can recognize a
 * format that it doesn't support. The second line is the lowest cluster version that can read everything in the
 * directory (docs/internals/formats.md#raising-the-cluster-version). That line is updated after the cluster version is
 * raised, so it may be too low after a crash. In that case an older build still exits as soon as it finds the newer
 * version in the log. An encrypted directory has the third line `encrypted`, so that its data isn't taken for corrupt
 * if KEYS is lost.
 */
import {
  decodeUtf8,
  encodeUtf8,
  knowsVersion,
  UnknownVersionError,
  type VersionRange,
} from '../../foundation/base/index.js';
import type { Done, Files } from '../../foundation/ports/index.js';
import { StorageError } from './errors.js';
import { writeAtomically } from './atomic-file.js';

export const FORMAT_NUMBER = 25;
const FIRST_LINE = /^quorate format (\d{1,9})(?:\n|$)/;
const SECOND_LINE = /^.*\ncluster version (\d{1,9})\n(?:encrypted\n)?$/;
const ENCRYPTED_LINE = 'encrypted\n';

export interface Format {
  readonly clusterVersion: number;
  readonly isEncrypted: boolean;
}

function formatOf(text: string): Format {
  return {
    clusterVersion: Number(SECOND_LINE.exec(text)?.[1] ?? 0),
    isEncrypted: text.endsWith(ENCRYPTED_LINE),
  };
}

export function formatPath(directory: string): string {
  return `${directory}/FORMAT`;
}

/**
 * `found` is null if there is no FORMAT file, because the directory is new or its initialization was interrupted.
 */
export function checkFormat(
  files: Files,
  directory: string,
  known: VersionRange,
  done: (error: Error | null, found: Format | null) => void,
): void {
  files.readAll(formatPath(directory), (error, bytes) => {
    if (error) return done(error, null);
    if (bytes === null) return done(null, null);
    const text = decodeUtf8(bytes);
    done(rejectionOf(text, directory, known), formatOf(text));
  });
}

function rejectionOf(text: string, directory: string, known: VersionRange): Error | null {
  const format = FIRST_LINE.exec(text);
  if (!format) return unknownFormat(directory);
  const found = Number(format[1]);
  if (found > FORMAT_NUMBER) {
    const what = `${directory} has format ${found}, but this build supports only format ${FORMAT_NUMBER}; use a newer version`;
    return new StorageError('NEWER_FORMAT', what);
  }
  if (found < FORMAT_NUMBER) {
    const what =
      `${directory} has format ${found}, and this build reads only format ${FORMAT_NUMBER}. Nothing was changed. ` +
      'To keep the data, start the old build and run `quorate export`, then start this build with an empty data ' +
      'directory and run `quorate import`';
    return new StorageError('OLD_FORMAT', what);
  }
  const version = SECOND_LINE.exec(text);
  if (!version) return unknownFormat(directory);
  const clusterVersion = Number(version[1]);
  return knowsVersion(known, clusterVersion)
    ? null
    : new UnknownVersionError(`the data directory ${directory}`, clusterVersion, known);
}

function unknownFormat(directory: string): Error {
  const what = `${formatPath(directory)} is not a Quorate format file; check the path of the data directory. If the path is right, the file is corrupt: replace it with a copy from another node`;
  return new StorageError('UNKNOWN_FORMAT', what);
}

export function writeFormat(files: Files, directory: string, format: Format, done: Done): void {
  const text = `quorate format ${FORMAT_NUMBER}\ncluster version ${format.clusterVersion}\n${format.isEncrypted ? ENCRYPTED_LINE : ''}`;
  writeAtomically(files, directory, 'FORMAT', encodeUtf8(text), done);
}

/** Rewrites the file if it has a lower cluster version. */
export function raiseFormat(files: Files, directory: string, clusterVersion: number, done: Done): void {
  files.readAll(formatPath(directory), (error, bytes) => {
    if (error) return done(error);
    const found = formatOf(bytes === null ? '' : decodeUtf8(bytes));
    if (found.clusterVersion >= clusterVersion) done(null);
    else writeFormat(files, directory, { ...found, clusterVersion }, done);
  });
}
