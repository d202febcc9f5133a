/**
 * Encrypts checkpoint files. Their users see the plaintext, at its own offsets. A file is divided into blocks, so
 * that a snapshot transfer can resume at any offset.
 *
 *   file    "QUORENC1" | a record with the file's 16 random id bytes | block…
 *   block   a record with 16 KiB (fewer in the last block), whose context is the file's id and the u32 block number
 *
 * A write encrypts the block in which it starts again, and anything after the write's end becomes unreadable. That suits
 * a file that is written from start to end, and gets its name once it is complete. The checkpoint's own header and footer
 * reveal a swapped or truncated file.
 */
import {
  ByteWriter,
  concatBytes,
  EMPTY_BYTES,
  encodeUtf8,
  equalBytes,
  writeU32,
} from '../../../foundation/base/index.js';
import { ENCRYPTION_OVERHEAD_BYTES, RecordCipher } from '../../codec/index.js';
import type { Done, Entropy, Files, OpenFile } from '../../../foundation/ports/index.js';
import { closeAfter } from '../atomic-file.js';
import { StorageError } from '../errors.js';

const MAGIC = encodeUtf8('QUORENC1');
const ID_BYTES = 16;
const HEADER_BYTES = MAGIC.length + ID_BYTES + ENCRYPTION_OVERHEAD_BYTES;
const BLOCK_BYTES = 16 * 1024;
const STORED_BLOCK_BYTES = BLOCK_BYTES + ENCRYPTION_OVERHEAD_BYTES;
/** A longer read is divided, so that it doesn't block the event loop. */
const READ_BLOCKS_MAX = 65;

type Opened = (error: Error | null, file: OpenFile | null) => void;

/** Only `open` encrypts and decrypts. Data that isn't authentic fails with `CORRUPT_CHECKPOINT`. */
export function encryptFiles(files: Files, cipher: RecordCipher, entropy: Entropy): Files {
  const create = (path: string, done: Opened): void =>
    files.open(path, 'create', (openError, file) => {
      if (file === null) return done(openError, null);
      const id = entropy.bytes(ID_BYTES);
      file.write(0, concatBytes([MAGIC, cipher.encrypt(MAGIC, id)]), (error) =>
        error ? file.close(() => done(error, null)) : done(null, new EncryptedFile(file, cipher, id)),
      );
    });
  const open: Files['open'] = (path, mode, done) => {
    if (mode !== 'read' && mode !== 'update') return create(path, done);
    openWithHeader(files, path, mode, (error, file, header) => {
      if (file === null) return done(error, null);
      const record = recordIn(header);
      const id = record && cipher.decrypt(MAGIC, record);
      // All of a file has one key, so a transfer from before a key change starts over.
      if (mode === 'update' && (id === null || !isCurrent(header, cipher)))
        file.close(() => create(path, done));
      else if (id !== null) done(null, new EncryptedFile(file, cipher, id));
      else if (header.length === 0 || (record === null && cipher.acceptsPlaintext)) done(null, file);
      else file.close(() => done(notAuthentic('the header'), null));
    });
  };
  return Object.assign(Object.create(files) as Files, { open });
}

/** Whether a file exists, and has bytes that aren't encrypted with the current key. */
export function hasOldEncryption(
  files: Files,
  path: string,
  cipher: RecordCipher,
  done: (error: Error | null, isOld: boolean) => void,
): void {
  openWithHeader(files, path, 'read', (error, file, header) => {
    if (file === null) done(error && 'code' in error && error.code === 'ENOENT' ? null : error, false);
    else file.close((closeError) => done(closeError, header.length > 0 && !isCurrent(header, cipher)));
  });
}

function openWithHeader(
  files: Files,
  path: string,
  mode: 'read' | 'update',
  done: (error: Error | null, file: OpenFile | null, header: Uint8Array) => void,
): void {
  const fail: Done = (error) => done(error, null, EMPTY_BYTES);
  files.open(path, mode, (openError, file) => {
    if (file === null) return fail(openError);
    file.read(0, new Uint8Array(HEADER_BYTES), (error, header) =>
      error ? closeAfter(file, error, fail) : done(null, file, header),
    );
  });
}

function recordIn(header: Uint8Array): Uint8Array | null {
  return equalBytes(header.subarray(0, MAGIC.length), MAGIC) ? header.subarray(MAGIC.length) : null;
}

function isCurrent(header: Uint8Array, cipher: RecordCipher): boolean {
  return RecordCipher.keyIdOf(recordIn(header) ?? EMPTY_BYTES) === cipher.keyId;
}

function notAuthentic(part: string): StorageError {
  return new StorageError('CORRUPT_CHECKPOINT', `checkpoint file: ${part} failed authentication`);
}

/** At most one write may be in flight. */
class EncryptedFile implements OpenFile {
  private readonly context = new Uint8Array(ID_BYTES + 4);
  /** The end of the last write, and the plaintext of the block in which it ended. */
  private writtenTo = 0;
  private readonly lastBlock = new Uint8Array(BLOCK_BYTES);
  private readonly out = new ByteWriter(1024);

  constructor(
    private readonly file: OpenFile,
    private readonly cipher: RecordCipher,
    id: Uint8Array,
  ) {
    this.context.set(id);
  }

  read(offset: number, into: Uint8Array, done: (error: Error | null, bytes: Uint8Array) => void): void {
    const endBlock = Math.ceil((offset + into.length) / BLOCK_BYTES);
    let block = Math.floor(offset / BLOCK_BYTES);
    let filled = 0;
    const buffer = new Uint8Array(Math.min(endBlock - block, READ_BLOCKS_MAX) * STORED_BLOCK_BYTES);
    const readSome = (): void => {
      const wanted = buffer.subarray(0, (endBlock - block) * STORED_BLOCK_BYTES);
      this.file.read(offsetOf(block), wanted, (error, stored) => {
        if (error) return done(error, EMPTY_BYTES);
        for (let at = 0; at < stored.length; at += STORED_BLOCK_BYTES, block++) {
          const plain = this.cipher.decrypt(
            this.contextOf(block),
            stored.subarray(at, at + STORED_BLOCK_BYTES),
          );
          if (plain === null) return done(notAuthentic(`block ${block}`), EMPTY_BYTES);
          const start = (offset + filled) % BLOCK_BYTES;
          const part = plain.subarray(start, start + into.length - filled);
          into.set(part, filled);
          filled += part.length;
        }
        if (block < endBlock && stored.length === wanted.length) readSome();
        else done(null, into.subarray(0, filled));
      });
    };
    readSome();
  }

  write(offset: number, bytes: Uint8Array, done: Done): void {
    const { lastBlock, out } = this;
    const keptBytes = offset % BLOCK_BYTES;
    if (offset !== this.writtenTo && keptBytes > 0) {
      return this.read(offset - keptBytes, lastBlock.subarray(0, keptBytes), (error) => {
        if (error) return done(error);
        this.writtenTo = offset;
        this.write(offset, bytes, done);
      });
    }
    const first = Math.floor(offset / BLOCK_BYTES);
    out.reset();
    for (let at = 0, start = keptBytes, block = first; at < bytes.length; start = 0, block++) {
      const part = bytes.subarray(at, at + BLOCK_BYTES - start);
      at += part.length;
      lastBlock.set(part, start);
      out.reserve(STORED_BLOCK_BYTES);
      const plain = lastBlock.subarray(0, start + part.length);
      out.length += this.cipher.encrypt(this.contextOf(block), plain, out.buffer.subarray(out.length)).length;
    }
    this.writtenTo = offset + bytes.length;
    this.file.write(offsetOf(first), out.view(), done);
  }

  size(done: (error: Error | null, bytes: number) => void): void {
    this.file.size((error, fileBytes) => {
      const stored = Math.max(0, fileBytes - HEADER_BYTES);
      const lastBytes = Math.max(0, (stored % STORED_BLOCK_BYTES) - ENCRYPTION_OVERHEAD_BYTES);
      done(error, Math.floor(stored / STORED_BLOCK_BYTES) * BLOCK_BYTES + lastBytes);
    });
  }

  sync(done: Done): void {
    this.file.sync(done);
  }

  close(done: Done): void {
    this.file.close(done);
  }

  private contextOf(block: number): Uint8Array {
    writeU32(this.context, ID_BYTES, block);
    return this.context;
  }
}

function offsetOf(block: number): number {
  return HEADER_BYTES + block * STORED_BLOCK_BYTES;
}
