/**
 * Reads checkpoint files for three purposes. It reads a whole file to verify or load it. It reads a partially received
 * file to find out how much of it is valid. And it reads raw bytes to send a file to another replica.
 */
import {
  assert,
  InvariantError,
  Scratch,
  UnknownSnapshotFormat,
  UnknownVersionError,
} from '../../../foundation/base/index.js';
import {
  decodeCheckpointHeader,
  decodeFrameOrFooter,
  FOOTER_SECTION_BYTES,
  FRAME_SECTION_BYTES,
  frameCrcs,
  HEADER_SECTION_BYTES_MAX,
  isFooter,
  isFrameIntact,
  joinedCrc,
  MalformedFrame,
  readSectionHead,
  SECTION_HEAD_BYTES,
  UnknownCheckpointVersion,
  type CheckpointFooter,
  type FrameSection,
} from '../../codec/index.js';
import type { Compressor, Crc32, Files, OpenFile, Timers } from '../../../foundation/ports/index.js';
import type { CheckpointMeta, CheckpointStream } from '../api.js';
import { StorageError, toError } from '../errors.js';

// A scan reads a checkpoint file from start to end. It verifies the header, each frame before and after decompression,
// the footer's frame and byte counts, and the CRC of the whole file. It also checks that no bytes follow the footer. The
// scan yields after each frame and holds only one frame in memory.

export interface ScanDeps {
  readonly crc32: Crc32;
  readonly compressor: Compressor;
  readonly timers: Timers;
}

export interface CheckpointInfo {
  readonly meta: CheckpointMeta;
  readonly bytes: number;
  /** CRC-32 of the whole file. */
  readonly crc: number;
  readonly plainBytes: number;
}

/** `readBytes` is the position in the file after the chunk. */
type OnChunk = (plain: Uint8Array, readBytes: number, fileBytes: number) => void;
type Scanned = (error: Error | null, facts: CheckpointInfo | null) => void;

/** Passes the decompressed chunks to `onChunk` in order. The scan fails if `onChunk` throws. The file is left open. */
export function scanCheckpoint(file: OpenFile, deps: ScanDeps, onChunk: OnChunk | null, done: Scanned): void {
  file.size((error, bytes) => {
    if (error) done(error, null);
    else if (bytes === 0)
      done(new StorageError('EMPTY_CHECKPOINT', 'checkpoint file: the file is empty'), null);
    else new CheckpointScan(file, bytes, deps, onChunk, done).begin();
  });
}

class CheckpointScan {
  private position = 0;
  /** CRC of all bytes before `position`. */
  private crc = 0;
  private frames = 0;
  private plainBytes = 0;
  private meta: CheckpointMeta | null = null;
  private readonly ahead: ReadAhead;

  constructor(
    private readonly file: OpenFile,
    private readonly fileBytes: number,
    private readonly deps: ScanDeps,
    private readonly onChunk: OnChunk | null,
    private readonly onDone: Scanned,
  ) {
    this.ahead = new ReadAhead(file, fileBytes);
  }

  begin(): void {
    this.guard(() => this.header());
  }

  private header(): void {
    this.read(SECTION_HEAD_BYTES, (head) => {
      const length = readSectionHead(head);
      if (length > HEADER_SECTION_BYTES_MAX) throw damaged(`header is too large (${length} bytes)`);
      this.read(length, (body) => {
        this.meta = decodeCheckpointHeader(body, this.deps.crc32);
        this.nextSection();
      });
    });
  }

  private nextSection(): void {
    this.read(SECTION_HEAD_BYTES, (head) => {
      const before = this.crc;
      const length = readSectionHead(head);
      if (length > FRAME_SECTION_BYTES) throw damaged(`section is too large (${length} bytes)`);
      this.read(length, (body) => {
        const section = decodeFrameOrFooter(body);
        if (isFooter(section)) this.end(section, before, body);
        else this.frame(section, body.slice()); // copy it, because the next read reuses the buffer
      });
    });
  }

  private frame(section: FrameSection, body: Uint8Array): void {
    const { crc32, compressor } = this.deps;
    if (section.number !== this.frames)
      throw damaged(`found frame ${section.number}, expected ${this.frames}`);
    this.take(section.packedBytes, (packed) => {
      const crcs = frameCrcs(packed, null, crc32);
      this.crc = joinedCrc(this.crc, crcs.packed, packed.length);
      if (!isFrameIntact(body, packed, section.crc, crc32, crcs.packed))
        throw damaged(`frame ${section.number}: CRC mismatch`);
      const plain = compressor.decompress(packed, section.plainBytes);
      const plainCrc = crcs.plain < 0 ? crc32(plain) : crcs.plain;
      if (plain.length !== section.plainBytes || plainCrc !== section.plainCrc) {
        throw damaged(`frame ${section.number}: decompressed data does not match its size or CRC`);
      }
      this.frames++;
      this.plainBytes += plain.length;
      this.onChunk?.(plain, this.position, this.fileBytes);
      this.deps.timers.soon(() => this.guard(() => this.nextSection()));
    });
  }

  private end(footer: CheckpointFooter, crcBeforeBody: number, body: Uint8Array): void {
    if (this.position !== this.fileBytes) throw damaged('unexpected bytes after the footer');
    if (footer.frames !== this.frames || footer.plainBytes !== this.plainBytes) {
      throw damaged(`the footer lists ${footer.frames} frames, but the file has ${this.frames}`);
    }
    const crc = this.deps.crc32(body.subarray(0, body.length - 4), crcBeforeBody);
    if (crc !== footer.crc) throw damaged('file CRC mismatch');
    const { meta, fileBytes, plainBytes } = this;
    if (!meta) throw damaged('no header');
    const facts = { meta, bytes: fileBytes, crc: this.crc, plainBytes };
    this.deps.timers.soon(() => this.done(null, facts)); // outside `guard`, which must not catch the caller's errors
  }

  /** Like `take`, and adds the bytes to the file's CRC. */
  private read(length: number, use: (bytes: Uint8Array) => void): void {
    this.take(length, (bytes) => {
      this.crc = this.deps.crc32(bytes, this.crc);
      use(bytes);
    });
  }

  /** Reads exactly `length` bytes; `use` may throw. */
  private take(length: number, use: (bytes: Uint8Array) => void): void {
    if (this.position + length > this.fileBytes) throw truncated(this.fileBytes, this.position + length);
    this.ahead.take(length, (error, bytes) => {
      if (error) return this.done(error, null);
      this.guard(() => {
        if (bytes.length !== length) throw truncated(this.position + bytes.length, this.position + length);
        this.position += length;
        use(bytes);
      });
    });
  }

  /** Converts an exception from `run` into a scan error. An `InvariantError` is rethrown. */
  private guard(run: () => void): void {
    let failure: StorageError;
    try {
      return run();
    } catch (thrown) {
      if (thrown instanceof InvariantError) throw thrown;
      failure = asCorrupt(thrown);
    }
    if (failure.code === 'TRUNCATED_CHECKPOINT') this.checkEnd(failure);
    else this.done(failure, null);
  }

  /** The caller may close the file in `onDone`, so read-ahead must stop first. */
  private done(error: Error | null, facts: CheckpointInfo | null): void {
    this.ahead.stop(() => this.onDone(error, facts));
  }

  /**
   * Finds out why the scan ran past the end of the file. If the file ends with a footer, it isn't truncated, so a
   * length field must be corrupt.
   */
  private checkEnd(failure: StorageError): void {
    const at = Math.max(0, this.fileBytes - FOOTER_SECTION_BYTES);
    this.file.read(at, new Uint8Array(FOOTER_SECTION_BYTES), (error, bytes) => {
      if (error) this.done(error, null);
      else
        this.done(
          endsWithFooter(bytes) ? damaged('a length field points past the end of the file') : failure,
          null,
        );
    });
  }
}

function endsWithFooter(tail: Uint8Array): boolean {
  try {
    readSectionHead(tail);
    return isFooter(decodeFrameOrFooter(tail.subarray(SECTION_HEAD_BYTES)));
  } catch (thrown) {
    if (thrown instanceof MalformedFrame) return false;
    throw thrown;
  }
}

function damaged(what: string): StorageError {
  return new StorageError('CORRUPT_CHECKPOINT', `checkpoint file: ${what}`);
}

function truncated(endsAt: number, neededTo: number): StorageError {
  const what = `checkpoint file: truncated at byte ${endsAt}, expected at least ${neededTo} bytes`;
  return new StorageError('TRUNCATED_CHECKPOINT', what);
}

/** Converts an exception from a check or from the loader into a `StorageError`. */
export function asCorrupt(thrown: unknown): StorageError {
  if (thrown instanceof StorageError) return thrown;
  // V8 reports a lack of memory as a `RangeError`, but that doesn't make the file corrupt.
  if (thrown instanceof RangeError && thrown.message === 'Array buffer allocation failed') throw thrown;
  const isUnknown = [UnknownCheckpointVersion, UnknownSnapshotFormat, UnknownVersionError].some(
    (kind) => thrown instanceof kind,
  );
  const code = isUnknown ? 'UNKNOWN_CHECKPOINT_VERSION' : 'CORRUPT_CHECKPOINT';
  return new StorageError(code, `checkpoint file: ${toError(thrown).message}`, { cause: thrown });
}

const AHEAD_BYTES = 1024 * 1024;
/**
 * Space reserved at the front of each buffer. When a read spans two buffers, the rest of the old buffer is copied
 * there. The margin grows in steps of this size when a rest doesn't fit, so that the next one will.
 */
const MARGIN_BYTES = 256 * 1024;
const MARGIN_BYTES_MAX = 2 * AHEAD_BYTES;
const NOTHING = new Uint8Array(0);

type Use = (error: Error | null, bytes: Uint8Array) => void;

/**
 * Reads a file sequentially in parts of any length, and always prefetches the next megabyte so that decoding and
 * reading overlap. It uses double buffering: one buffer is decoded while the other is filled. Each buffer takes 1.25
 * MiB, and grows if a requested part is larger than 1 MiB.
 */
export class ReadAhead {
  /** The offset up to which the file has been read. */
  private readTo = 0;
  /** The bytes that have been read but not consumed: `bytes` from `at` onward, followed by `next`. */
  private bytes: Uint8Array = NOTHING;
  private at = 0;
  private next: Uint8Array = NOTHING;
  /** The buffers behind `next` and `bytes`. */
  private nextBuffer: Uint8Array = NOTHING;
  private buffer: Uint8Array = NOTHING;
  private marginBytes = MARGIN_BYTES;
  private isReading = false;
  private failure: Error | null = null;
  private wanted = 0;
  private use: Use | null = null;
  private onStopped: (() => void) | null = null;

  constructor(
    private readonly file: OpenFile,
    private readonly fileBytes: number,
  ) {}

  /**
   * Passes the next `length` bytes to `use`, possibly synchronously. There are fewer bytes only if the file has shrunk.
   * The bytes are valid until the next call.
   */
  take(length: number, use: Use): void {
    assert(this.use === null, 'take() was called while another take is pending');
    this.wanted = length;
    this.use = use;
    this.serve();
  }

  /** Stops reading, and calls `done` once no read is in progress and the file can be closed. */
  stop(done: () => void): void {
    this.use = null;
    this.readTo = this.fileBytes;
    if (this.isReading) this.onStopped = done;
    else done();
  }

  private serve(): void {
    const { use, wanted } = this;
    if (use === null) return;
    if (this.bytes.length - this.at < wanted && this.next.length > 0) this.switchBuffers();
    const have = this.bytes.length - this.at;
    const isAll = have >= wanted;
    if (!this.isReading && this.next.length === 0) this.read(isAll ? 0 : wanted - have);
    if (!isAll && this.isReading) return;
    this.use = null;
    const end = Math.min(this.bytes.length, this.at + wanted);
    const taken = this.bytes.subarray(this.at, end);
    this.at = end;
    if (isAll) use(null, taken);
    else use(this.failure, taken);
  }

  /** Makes `next` the current buffer, prepending the rest of the old buffer. */
  private switchBuffers(): void {
    const rest = this.bytes.subarray(this.at);
    const length = rest.length + this.next.length;
    let memory = this.nextBuffer;
    let begin = this.marginBytes - rest.length;
    if (begin < 0) {
      this.marginBytes = Math.min(MARGIN_BYTES_MAX, Math.ceil(rest.length / MARGIN_BYTES) * MARGIN_BYTES);
      memory = new Uint8Array(length);
      memory.set(this.next, rest.length);
      begin = 0;
    }
    memory.set(rest, begin);
    [this.buffer, this.nextBuffer] = [memory, this.buffer];
    this.bytes = memory.subarray(begin, begin + length);
    this.at = 0;
    this.next = NOTHING;
  }

  /** Reads at least this many bytes, or up to the end of the file. */
  private read(bytesMin: number): void {
    const length = Math.min(this.fileBytes - this.readTo, Math.max(AHEAD_BYTES, bytesMin));
    if (length === 0) return;
    this.isReading = true;
    const { marginBytes } = this;
    if (this.nextBuffer.length < marginBytes + length) this.nextBuffer = new Uint8Array(marginBytes + length);
    const into = this.nextBuffer.subarray(marginBytes, marginBytes + length);
    this.file.read(this.readTo, into, (error, bytes) => {
      this.isReading = false;
      this.readTo += length;
      if (error !== null || bytes.length < length) {
        this.failure = error;
        this.readTo = this.fileBytes; // don't read any further
      }
      this.next = bytes;
      if (this.onStopped !== null) this.onStopped();
      else this.serve();
    });
  }
}

// The valid prefix of a partially received checkpoint file, which is where a transfer resumes. It consists of the
// header and the frames that pass their CRC checks, up to the first incomplete or corrupt frame. The footer is never
// included, so there is always something left to receive. Frames aren't decompressed until the file is complete.

export interface ValidPrefix {
  readonly bytes: number;
  /** CRC-32 of these bytes. */
  readonly crc: number;
}

/** Finds the valid prefix and leaves the file open. Corruption isn't an error; it just ends the prefix. */
export function scanPrefix(
  file: OpenFile,
  deps: ScanDeps,
  done: (error: Error | null, prefix: ValidPrefix) => void,
): void {
  file.size((error, bytes) => {
    if (error) done(error, { bytes: 0, crc: 0 });
    else new PrefixScan(file, bytes, deps, done).nextSection();
  });
}

class PrefixScan {
  /** The valid prefix so far. */
  private whole: ValidPrefix = { bytes: 0, crc: 0 };
  private frames = 0;
  private position = 0;
  private crc = 0;
  private readonly buffer = new Scratch(MARGIN_BYTES_MAX);

  constructor(
    private readonly file: OpenFile,
    private readonly fileBytes: number,
    private readonly deps: ScanDeps,
    private readonly done: (error: Error | null, prefix: ValidPrefix) => void,
  ) {}

  nextSection(): void {
    this.read(SECTION_HEAD_BYTES, (head) => {
      const length = readSectionHead(head);
      const isHeader = this.whole.bytes === 0;
      if (length > (isHeader ? HEADER_SECTION_BYTES_MAX : FRAME_SECTION_BYTES)) return this.end();
      this.read(length, (body) => {
        if (isHeader) {
          decodeCheckpointHeader(body, this.deps.crc32);
          this.advance();
        } else this.frame(body.slice()); // copy it, because the next read reuses the buffer
      });
    });
  }

  private frame(body: Uint8Array): void {
    const section = decodeFrameOrFooter(body);
    if (isFooter(section) || section.number !== this.frames) return this.end();
    this.read(section.packedBytes, (packed) => {
      if (!isFrameIntact(body, packed, section.crc, this.deps.crc32)) return this.end();
      this.frames++;
      this.advance();
    });
  }

  /** Extends the prefix by the section that was just verified, and yields before the next section. */
  private advance(): void {
    this.whole = { bytes: this.position, crc: this.crc };
    this.deps.timers.soon(() => this.nextSection());
  }

  /** Reads exactly `length` bytes, or ends the scan. `use` may throw `MalformedFrame`. */
  private read(length: number, use: (bytes: Uint8Array) => void): void {
    if (this.position + length > this.fileBytes) {
      this.deps.timers.soon(() => this.end());
      return;
    }
    this.file.read(this.position, this.buffer.take(length), (error, bytes) => {
      if (error instanceof StorageError) return this.end();
      if (error) return this.done(error, { bytes: 0, crc: 0 });
      if (bytes.length !== length) return this.end();
      this.position += length;
      this.crc = this.deps.crc32(bytes, this.crc);
      try {
        use(bytes);
      } catch (thrown) {
        if (!(thrown instanceof MalformedFrame)) throw thrown;
        this.end();
      }
    });
  }

  private end(): void {
    this.done(null, this.whole);
  }
}

// A stream reads a checkpoint file that is being sent to another replica. Opening it reads only the header and footer,
// which contain the metadata and the file's CRC. The receiver verifies every byte.

interface StreamDeps {
  readonly files: Files;
  readonly crc32: Crc32;
}

/** `onRelease` is called exactly once, when the stream is released or fails to open. */
export function openCheckpointStream(
  deps: StreamDeps,
  path: string,
  onRelease: () => void,
  done: (error: Error | null, stream: CheckpointStream | null) => void,
): void {
  deps.files.open(path, 'read', (openError, file) => {
    if (openError || !file) {
      onRelease();
      return done(openError, null);
    }
    const fail = (error: Error): void => {
      onRelease();
      file.close(() => done(error, null));
    };
    readEnds(file, deps.crc32, (error, ends) => {
      if (error || !ends) fail(error ?? damaged('missing header or footer'));
      else done(null, new FileStream(file, ends, onRelease));
    });
  });
}

interface Ends {
  readonly bytes: number;
  readonly crc: number;
  readonly meta: CheckpointMeta;
}

function readEnds(
  file: OpenFile,
  crc32: Crc32,
  done: (error: Error | null, ends: Ends | null) => void,
): void {
  file.size((sizeError, bytes) => {
    if (sizeError) return done(sizeError, null);
    if (bytes < FOOTER_SECTION_BYTES) return done(damaged(`the file has only ${bytes} bytes`), null);
    file.read(0, new Uint8Array(Math.min(bytes, HEADER_SECTION_BYTES_MAX)), (headError, head) => {
      if (headError) return done(headError, null);
      file.read(bytes - FOOTER_SECTION_BYTES, new Uint8Array(FOOTER_SECTION_BYTES), (footError, foot) => {
        if (footError) return done(footError, null);
        let ends: Ends;
        try {
          ends = { bytes, meta: headerOf(head, crc32), crc: fileCrcOf(foot, crc32) };
        } catch (thrown) {
          return done(damaged(toError(thrown).message), null);
        }
        done(null, ends);
      });
    });
  });
}

function headerOf(head: Uint8Array, crc32: Crc32): CheckpointMeta {
  const length = readSectionHead(head);
  return decodeCheckpointHeader(head.subarray(SECTION_HEAD_BYTES, SECTION_HEAD_BYTES + length), crc32);
}

/**
 * Returns the CRC of the whole file. The footer's CRC covers everything except the four bytes in which it is stored, so
 * only those bytes have to be added.
 */
function fileCrcOf(foot: Uint8Array, crc32: Crc32): number {
  readSectionHead(foot);
  const footer = decodeFrameOrFooter(foot.subarray(SECTION_HEAD_BYTES));
  if (!isFooter(footer)) throw damaged('the file does not end with a footer');
  return crc32(foot.subarray(foot.length - 4), footer.crc);
}

class FileStream implements CheckpointStream {
  readonly bytes: number;
  readonly crc: number;
  readonly meta: CheckpointMeta;
  private released = false;
  private reads = 0;

  constructor(
    private readonly file: OpenFile,
    ends: Ends,
    private readonly onRelease: () => void,
  ) {
    this.bytes = ends.bytes;
    this.crc = ends.crc;
    this.meta = ends.meta;
  }

  read(offset: number, into: Uint8Array, done: (error: Error | null, bytes: Uint8Array) => void): void {
    assert(!this.released, 'read from a released checkpoint stream');
    this.reads++;
    this.file.read(offset, into, (error, bytes) => {
      this.reads--;
      this.maybeClose();
      done(error, bytes);
    });
  }

  release(): void {
    if (this.released) return;
    this.released = true;
    this.onRelease();
    this.maybeClose();
  }

  /**
   * The file must stay open until all reads complete. Otherwise they could read another file that reuses the
   * descriptor.
   */
  private maybeClose(): void {
    if (!this.released || this.reads > 0) return;
    this.file.close(() => undefined); // the file is read-only, so errors don't matter
  }
}
