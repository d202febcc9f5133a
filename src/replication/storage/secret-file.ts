/**
 * The file that holds the cluster secret (docs/internals/formats.md). Only its owner can read it. It is separate from
 * the log, so that it survives log corruption and an operator can delete it. With encryption at rest, it is encrypted
 * with the master key, so that a server's processes can share it.
 */
import { decodeUtf8, encodeUtf8, equalBytes } from '../../foundation/base/index.js';
import {
  SECRET_STAGES,
  type ClusterSecret,
  type Crc32,
  type Done,
  type Files,
} from '../../foundation/ports/index.js';
import { writeAtomically } from './atomic-file.js';
import { RecordCipher } from '../codec/index.js';

const NAME = 'cluster-secret';
const CONTEXT = encodeUtf8(NAME);
const LINES =
  /^quorate cluster secret 1\ncluster (.*)\nstage (\w+)\ndrawn by (\d{1,10})\nkey ([0-9a-f]{64})\n/;

export interface SecretFileDeps {
  readonly files: Files;
  readonly crc32: Crc32;
}

/** `done` receives a null secret if the file is missing or corrupt. */
export function readSecretFile(
  { files, crc32 }: SecretFileDeps,
  directory: string,
  keyWrapper: RecordCipher | undefined,
  done: (error: Error | null, secret: ClusterSecret | null) => void,
): void {
  files.readAll(`${directory}/${NAME}`, (error, bytes) =>
    done(error, bytes && decodeSecretFile(keyWrapper?.decrypt(CONTEXT, bytes) ?? bytes, crc32)),
  );
}

export function writeSecretFile(
  { files, crc32 }: SecretFileDeps,
  directory: string,
  keyWrapper: RecordCipher | undefined,
  secret: ClusterSecret,
  done: Done,
): void {
  const plain = encodeSecretFile(secret, crc32);
  writeAtomically(files, directory, NAME, keyWrapper?.encrypt(CONTEXT, plain) ?? plain, done, 'private');
}

/** Encrypts the file with the current master key, unless it already is or doesn't exist. */
export function encryptSecretFile(
  files: Files,
  directory: string,
  keyWrapper: RecordCipher,
  done: Done,
): void {
  files.readAll(`${directory}/${NAME}`, (error, bytes) => {
    if (bytes === null || RecordCipher.keyIdOf(bytes) === keyWrapper.keyId) return done(error);
    const plain = keyWrapper.decrypt(CONTEXT, bytes) ?? bytes;
    writeAtomically(files, directory, NAME, keyWrapper.encrypt(CONTEXT, plain), done, 'private');
  });
}

export function encodeSecretFile(
  { clusterId, stage, drawnBy, key }: ClusterSecret,
  crc32: Crc32,
): Uint8Array {
  const text = `quorate cluster secret 1\ncluster ${clusterId}\nstage ${stage}\ndrawn by ${drawnBy}\nkey ${key.toHex()}\n`;
  return encodeUtf8(`${text}crc32 ${crc32(encodeUtf8(text))}\n`);
}

export function decodeSecretFile(bytes: Uint8Array, crc32: Crc32): ClusterSecret | null {
  const [, clusterId = '', stageName, drawnBy, key = ''] = LINES.exec(decodeUtf8(bytes)) ?? [];
  const stage = SECRET_STAGES.find((known) => known === stageName);
  if (stage === undefined) return null;
  const secret = { clusterId, stage, drawnBy: Number(drawnBy), key: Uint8Array.fromHex(key) };
  return equalBytes(encodeSecretFile(secret, crc32), bytes) ? secret : null;
}
