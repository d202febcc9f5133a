/**
 * The keys of an encrypted data directory (docs/design/security.md#encryption-at-rest).
 *
 * Invariants: a data key is durable before anything is encrypted with it, and stays so until no file needs it.
 */
import { RecordCipher } from '../../codec/index.js';
import {
  CIPHER_KEY_BYTES,
  type Cipher,
  type Crc32,
  type Done,
  type Encryption,
  type Entropy,
  type Files,
} from '../../../foundation/ports/index.js';
import { runSteps, writeAtomically, type Step } from '../atomic-file.js';
import { StorageError } from '../errors.js';
import type { Format } from '../format-file.js';
import { encryptSecretFile } from '../secret-file.js';
import { encryptFiles, hasOldEncryption } from './encrypted-files.js';
import { decodeKeysFile, encodeKeysFile, KEYS_NAME, type DataKeys, type KeysFound } from './keys-file.js';

export interface KeyringDeps {
  /** The data directory. */
  readonly directory: string;
  readonly files: Files;
  readonly crc32: Crc32;
  readonly entropy: Entropy;
  /** Absent if encryption is off. */
  readonly encryption?: Encryption | undefined;
}

/** The numbers of files that the current data key doesn't protect yet. */
export interface OldFiles {
  readonly logGenerations: number;
  readonly checkpoints: number;
}

type Read = (error: Error | null, keyring: Keyring | null) => void;

/**
 * Checks the master keys against a data directory, without changing it. The result is null if encryption is off. Pass
 * an earlier result's `keyWrapper` to avoid fetching the master keys again.
 */
export function readKeyring(
  deps: KeyringDeps,
  format: Format | null,
  keyWrapper: RecordCipher | null,
  done: Read,
): void {
  const { encryption, entropy, files, directory, crc32 } = deps;
  if (encryption !== undefined && keyWrapper === null) {
    return encryption.readKeys((error, keys) =>
      error
        ? done(error, null)
        : readKeyring(deps, format, new RecordCipher(encryption.cipher, entropy, keys), done),
    );
  }
  const accept = (found: KeysFound | null): void =>
    done(null, encryption && keyWrapper ? new Keyring(deps, encryption.cipher, keyWrapper, found) : null);
  const path = `${directory}/${KEYS_NAME}`;
  const lost = (how: string): void =>
    done(new StorageError('CORRUPT_NODE_RECORD', `${path}, which holds the data keys, is ${how}`), null);
  files.readAll(path, (error, bytes) => {
    if (error) return done(error, null);
    if (bytes === null) return format?.isEncrypted ? lost('missing') : accept(null);
    const found = decodeKeysFile(bytes, keyWrapper, crc32);
    if (found === null) return lost('corrupt');
    if (found.keys !== null) return accept(found);
    const given =
      keyWrapper === null
        ? 'no key was given'
        : `it isn't among the given keys (the first is ${keyWrapper.keyId})`;
    const what = `${directory} is encrypted with the master key ${found.keyId}, but ${given}. Nothing was changed`;
    done(new StorageError('WRONG_KEY', what), null);
  });
}

/**
 * Returns the encryption with which a directory opens as it is. With `deps.encryption` itself, a new first key would
 * turn encryption on or begin a rotation.
 */
export function withoutKeyChange(
  { encryption, entropy, files, directory, crc32 }: KeyringDeps,
  done: (error: Error | null, encryption: Encryption | undefined) => void,
): void {
  files.readAll(`${directory}/${KEYS_NAME}`, (error, bytes) => {
    if (bytes === null || encryption === undefined) return done(error, undefined);
    const { cipher } = encryption;
    const keyId = decodeKeysFile(bytes, null, crc32)?.keyId;
    const rank = (key: Uint8Array): number =>
      new RecordCipher(cipher, entropy, [key]).keyId === keyId ? 0 : 1;
    const reorder = (keys: readonly Uint8Array[]): Uint8Array[] => keys.toSorted((a, b) => rank(a) - rank(b));
    done(null, {
      cipher,
      readKeys: (read) => encryption.readKeys((failure, keys) => read(failure, reorder(keys))),
    });
  });
}

export class Keyring {
  /** Encrypts the node's data. Don't encrypt with it before `store` has finished. */
  readonly data: RecordCipher;
  #keys: DataKeys;
  private readonly isStored: boolean;
  /** The log's generations from before this start. */
  private oldGenerations: readonly string[] = [];
  private isClosed = false;
  /** Null unless the old keys are being dropped. */
  private onDropped: (() => void) | null = null;

  constructor(
    private readonly deps: KeyringDeps,
    cipher: Cipher,
    /** Encrypts the data keys and the cluster secret with the master key. */
    readonly keyWrapper: RecordCipher,
    found: KeysFound | null,
  ) {
    const keys = found?.keys ?? { secrets: [], acceptsPlaintext: true };
    const isSameKey = found?.keyId === keyWrapper.keyId;
    const added = isSameKey ? [] : [deps.entropy.bytes(CIPHER_KEY_BYTES)];
    this.#keys = { ...keys, secrets: [...added, ...keys.secrets] };
    this.isStored = isSameKey && found.hasBothCopies;
    this.data = new RecordCipher(cipher, deps.entropy, this.#keys.secrets);
    this.data.acceptsPlaintext = keys.acceptsPlaintext;
  }

  /** Whether some files may be in plaintext, or encrypted with an earlier data key. */
  get isChanging(): boolean {
    return this.#keys.acceptsPlaintext || this.#keys.secrets.length > 1;
  }

  checkpointFiles(): Files {
    return encryptFiles(this.deps.files, this.data, this.deps.entropy);
  }

  /** Makes the keys durable. After that, only the current master key is needed. The directory must be locked. */
  store(done: Done): void {
    const { files, directory } = this.deps;
    const steps: Step[] = [
      // If the process that wrote the file was killed, the directory entry may not be durable yet.
      (next) => (this.isStored ? files.syncDirectory(directory, next) : this.write(this.#keys, next)),
      (next) => encryptSecretFile(files, directory, this.keyWrapper, next),
      this.listing(`${directory}/log`, (names) => {
        this.oldGenerations = names.filter((name) => name.startsWith('entries-'));
        return [];
      }),
    ];
    runSteps(steps, done);
  }

  /** Counts the old files. If there are none, it drops the earlier keys, and `isChanging` becomes false. */
  finishChange(done: (error: Error | null, left: OldFiles) => void): void {
    const { files, directory } = this.deps;
    const [log, checkpoints] = [`${directory}/log`, `${directory}/checkpoints`];
    const left = { logGenerations: 0, checkpoints: 0 };
    const directories = new Set([log]);
    const checkFile =
      (path: string): Step =>
      (next) =>
        hasOldEncryption(files, path, this.data, (error, isOld) => {
          if (isOld) left.checkpoints++;
          next(error);
        });
    const checkGroup = (group: string): Step => {
      const path = `${checkpoints}/${group}`;
      directories.add(checkpoints).add(path);
      return this.listing(path, (names) => names.map((name) => checkFile(`${path}/${name}`)));
    };
    const steps: Step[] = [
      this.listing(log, (names) => {
        left.logGenerations = this.oldGenerations.filter((name) => names.includes(name)).length;
        return [];
      }),
      this.listing(checkpoints, (names) => names.filter((name) => /^g\d+$/.test(name)).map(checkGroup)),
      (next) =>
        left.logGenerations + left.checkpoints > 0 ? next(null) : this.dropOldKeys(directories, next),
    ];
    runSteps(steps, (error) => done(error, left));
  }

  /** Call this before the directory's lock is released. A later write could replace the next process's keys. */
  close(done: Done): void {
    this.isClosed = true;
    if (this.onDropped === null) done(null);
    else this.onDropped = () => done(null);
  }

  /** The old keys stay in `data`, because a transfer may still be reading a deleted file. */
  private dropOldKeys(directories: ReadonlySet<string>, done: Done): void {
    const keys = { secrets: this.#keys.secrets.slice(0, 1), acceptsPlaintext: false };
    // A power loss must not bring back a file that was replaced.
    const syncs = [...directories].map(
      (path): Step =>
        (next) =>
          this.deps.files.syncDirectory(path, next),
    );
    if (this.isClosed) return done(new StorageError('CLOSED', 'the data directory is closed'));
    this.onDropped = () => undefined;
    runSteps([...syncs, (next) => this.write(keys, next)], (error) => {
      this.onDropped?.();
      this.onDropped = null;
      if (error) return done(error);
      this.#keys = keys;
      this.data.acceptsPlaintext = false;
      done(null);
    });
  }

  /** Returns a step that lists a directory, and runs the steps for its names. */
  private listing(path: string, stepsFor: (names: string[]) => Step[]): Step {
    return (next) =>
      this.deps.files.list(path, (error, names) => (error ? next(error) : runSteps(stepsFor(names), next)));
  }

  private write(keys: DataKeys, done: Done): void {
    const { files, directory, crc32 } = this.deps;
    writeAtomically(
      files,
      directory,
      KEYS_NAME,
      encodeKeysFile(keys, this.keyWrapper, crc32),
      done,
      'private',
    );
  }
}
