/**
 * The server's side of one HTTP/2 connection (RFC 9113), as far as gRPC needs it: no push and no priorities. A call costs
 * a fraction of what it costs with Node's own module (docs/decisions/0052-own-http2.md).
 *
 * Every fault of the client ends the whole connection, so a client can't make the server reset streams for it.
 *
 * Invariants: at most `streamsMax` streams are open. At most `outputBytesMax` bytes of responses are queued. At most one
 * write is in the socket; while too many frames wait behind it, nothing is read. A frame costs time in proportion to its
 * bytes, or is taken from an allowance (`spend`). Until the login, all streams together hold little input (held-input.ts).
 */
import type { Duplex } from 'node:stream';
import { EMPTY_BYTES } from '../../base/index.js';
import { plainBytes } from '../tcp/buffers.js';
import { FrameReader, type Frame } from './frame-reader.js';
import { FrameWriter } from './frame-writer.js';
import {
  ConnectionError,
  ErrorCode,
  Flag,
  FrameType,
  PAYLOAD_BYTES_MAX,
  Setting,
  u16At,
  u32At,
  WINDOW_BYTES_FIRST,
  WINDOW_BYTES_MAX,
} from './frames.js';
import { HELD_DATA_BYTES_MAX, HeldInput } from './held-input.js';
import { HEADER_LIST_BYTES_MAX, HeaderDecoder } from './hpack.js';
import { Http2Stream, type StreamOwner } from './stream.js';

/** After the login the connection's window is always renewed: it is the windows of the streams that hold a client back. */
const RECEIVE_WINDOW_BYTES = 4 * 1024 * 1024;
/** The bytes of responses in one write. */
const WRITE_BYTES_MAX = 128 * 1024;
/** Frames that wait behind a write. Only a client that asks and doesn't read gets there. */
const WAITING_BYTES_MAX = 128 * 1024;
/** The allowance for resets, refused streams and settings, and how fast it grows back. */
const ALLOWANCE_MAX = 1000;
const ALLOWANCE_PER_SECOND = 100;
/** A silent client gets a ping after 30 s, and is closed after 50 s. */
const SILENCE_CHECK_MS = 5_000;
const CHECKS_UNTIL_PING = 6;
const CHECKS_UNTIL_CLOSE = 10;
/** How long a client gets to read the last frames and close its side. */
const CLOSE_MS = 1_000;
const PING_BYTES = 8;
const SETTING_BYTES = 6;

export interface Http2Options {
  readonly streamsMax: number;
  /** Bytes of responses that the client may leave unread. */
  readonly outputBytesMax: number;
  /** The connection is kept to small limits until `onLogin`. */
  readonly lacksLogin?: boolean;
  /** A request begins. The callee sets the stream's listener. */
  readonly onStream: (stream: Http2Stream, headers: ReadonlyMap<string, string>) => void;
  /** The server closes the connection because of what the client did. */
  readonly onCutOff: (reason: 'protocol' | 'output_limit') => void;
}

export class Http2Connection implements StreamOwner {
  readonly output = new FrameWriter();
  private readonly reader = new FrameReader((frame) => this.onFrame(frame));
  private readonly decoder = new HeaderDecoder();
  private readonly streams = new Map<number, Http2Stream>();
  /** The streams that have something to send, the longest wait first. */
  private readonly senders = new Set<Http2Stream>();
  /** `draining`: new streams are refused. `ended`: nothing more is read or written. */
  private phase: 'greeting' | 'open' | 'draining' | 'ended' = 'greeting';
  /** The highest stream that the client has begun, and the highest one that was served. */
  private lastStreamId = 0;
  private lastServedId = 0;
  private sendWindowBytes = WINDOW_BYTES_FIRST;
  private streamWindowBytes = WINDOW_BYTES_FIRST;
  /** Data that the client may be given a new window for. */
  private receivedBytes = 0;
  /** Null once the connection has a login, or if it needs none. */
  private held: HeldInput | null;
  private queuedBytes = 0;
  private allowance = ALLOWANCE_MAX;
  private allowanceAtMs = performance.now();
  private silentChecks = 0;
  private isFlushScheduled = false;
  private isWriting = false;

  /** The client's preface has been read from the socket. */
  constructor(
    private readonly socket: Duplex,
    private readonly options: Http2Options,
  ) {
    const silence = setInterval(() => this.checkSilence(), SILENCE_CHECK_MS).unref();
    socket.once('close', () => {
      clearInterval(silence);
      this.phase = 'ended';
      this.closeStreams();
    });
    socket.on('data', (bytes: Buffer) => this.onBytes(bytes));
    socket.resume();
    const settings = this.output.begin(FrameType.settings, 0, 0, 2 * SETTING_BYTES);
    settings.u16(Setting.maxConcurrentStreams);
    settings.u32(options.streamsMax);
    settings.u16(Setting.maxHeaderListSize);
    settings.u32(HEADER_LIST_BYTES_MAX);
    this.held = options.lacksLogin === true ? new HeldInput() : null;
    this.output.windowUpdate(
      0,
      (this.hasLogin ? RECEIVE_WINDOW_BYTES : HELD_DATA_BYTES_MAX) - WINDOW_BYTES_FIRST,
    );
    this.flushSoon();
  }

  get hasLogin(): boolean {
    return this.held === null;
  }

  /** Gives the connection its whole window. */
  onLogin(): void {
    if (this.held === null) return;
    this.receivedBytes += RECEIVE_WINDOW_BYTES - HELD_DATA_BYTES_MAX + this.held.dataBytes;
    this.held = null;
    this.renewWindow(0);
  }

  /** Tells the client to begin no more streams, and closes the connection once the open ones are done. */
  drain(): void {
    if (this.phase === 'ended' || this.phase === 'draining') return;
    this.phase = 'draining';
    this.output.goaway(this.lastServedId, ErrorCode.none, '');
    this.flushSoon();
  }

  /** Closes the connection at once, since its client doesn't read. The streams are closed later. */
  cutOff(): void {
    if (this.phase === 'ended') return;
    this.phase = 'ended';
    this.options.onCutOff('output_limit');
    this.socket.destroy();
  }

  /**
   * Counts something that costs the client less than the server, such as a stream that is given up while its work goes on.
   * Ends the connection if that happens too often.
   */
  spend(): void {
    const nowMs = performance.now();
    const regained = ((nowMs - this.allowanceAtMs) / 1000) * ALLOWANCE_PER_SECOND;
    this.allowance = Math.min(ALLOWANCE_MAX, this.allowance + regained) - 1;
    this.allowanceAtMs = nowMs;
    if (this.allowance < 0) this.fail(ErrorCode.enhanceYourCalm, 'too many calls were cancelled or refused');
  }

  // Input.

  private onBytes(bytes: Buffer): void {
    if (this.phase === 'ended') return;
    this.silentChecks = 0;
    try {
      this.reader.read(plainBytes(bytes));
    } catch (error) {
      if (!(error instanceof ConnectionError)) throw error;
      return this.fail(error.code, error.message);
    }
    if (this.output.length > WAITING_BYTES_MAX) this.socket.pause();
  }

  private onFrame(frame: Readonly<Frame>): void {
    if (this.phase === 'ended') return;
    if (this.phase === 'greeting') {
      if (frame.type !== FrameType.settings) throw broken('the first frame must be SETTINGS');
      this.phase = 'open';
    }
    switch (frame.type) {
      case FrameType.data:
        return this.onData(frame);
      case FrameType.headers:
        return this.onHeaders(frame);
      case FrameType.reset:
        return this.onReset(frame);
      case FrameType.settings:
        return this.onSettings(frame);
      case FrameType.ping:
        return this.onPing(frame);
      case FrameType.windowUpdate:
        return this.onWindowUpdate(frame);
      case FrameType.pushPromise:
        throw broken('a client must not push');
      default:
      // PRIORITY and unknown frames are ignored. A client that has sent GOAWAY closes the connection by itself.
    }
  }

  private onHeaders({ streamId, flags, bytes, start, end }: Readonly<Frame>): void {
    if (streamId % 2 === 0) throw broken("a client's streams have odd numbers");
    // Also the block of a stream that is refused changes the table.
    const headers = this.decoder.decode(bytes, start, end);
    const isLast = (flags & Flag.endStream) !== 0;
    if (streamId > this.lastStreamId) this.openStream(streamId, headers);
    else if (!isLast) throw broken('trailers must end their stream');
    if (isLast) this.streams.get(streamId)?.receive(EMPTY_BYTES, 0, 0, 0, true);
  }

  private openStream(id: number, headers: ReadonlyMap<string, string>): void {
    this.lastStreamId = id;
    if (
      this.phase === 'draining' ||
      this.streams.size >= this.options.streamsMax ||
      this.held?.open(id, headers) === false
    ) {
      this.output.reset(id, ErrorCode.refusedStream);
      this.flushSoon();
      return this.spend();
    }
    const stream = new Http2Stream(id, this, this.streamWindowBytes);
    this.lastServedId = id;
    this.streams.set(id, stream);
    this.options.onStream(stream, headers);
  }

  private onData({ streamId, flags, length, bytes, start, end }: Readonly<Frame>): void {
    if (this.held?.add(streamId, length) !== true) this.renewWindow(length);
    this.streamOf(streamId)?.receive(bytes, start, end, length, (flags & Flag.endStream) !== 0);
  }

  /** The connection holds so many bytes less. */
  private renewWindow(bytes: number): void {
    this.receivedBytes += bytes;
    const isDue = this.receivedBytes > (this.hasLogin ? RECEIVE_WINDOW_BYTES / 2 : PAYLOAD_BYTES_MAX);
    if (!isDue || this.phase === 'ended') return;
    this.output.windowUpdate(0, this.receivedBytes);
    this.receivedBytes = 0;
    this.flushSoon();
  }

  private onReset(frame: Readonly<Frame>): void {
    expectLength(frame.length === 4, 'RST_STREAM');
    const stream = this.streamOf(frame.streamId);
    if (stream === undefined) return;
    this.closeStream(stream);
    this.flushSoon();
    this.spend();
  }

  private onSettings({ streamId, flags, length, bytes, start, end }: Readonly<Frame>): void {
    const isAck = (flags & Flag.ack) !== 0;
    if (streamId !== 0) throw broken('SETTINGS belong to no stream');
    expectLength(isAck ? length === 0 : length % SETTING_BYTES === 0, 'SETTINGS');
    if (isAck) return;
    const windowBytesBefore = this.streamWindowBytes;
    for (let at = start; at < end; at += SETTING_BYTES)
      this.applySetting(u16At(bytes, at), u32At(bytes, at + 2));
    for (const stream of this.streams.values())
      stream.widenWindow(this.streamWindowBytes - windowBytesBefore);
    this.output.begin(FrameType.settings, Flag.ack, 0, 0);
    this.flushSoon();
    this.spend();
  }

  private applySetting(setting: number, value: number): void {
    if (setting === Setting.headerTableSize) this.output.mustSizeTable = true;
    else if (setting === Setting.initialWindowSize) {
      if (value > WINDOW_BYTES_MAX) throw new ConnectionError(ErrorCode.flowControl, 'a window is too large');
      this.streamWindowBytes = value;
    } else if (
      (setting === Setting.enablePush && value > 1) ||
      (setting === Setting.maxFrameSize && (value < PAYLOAD_BYTES_MAX || value >= 2 ** 24))
    )
      throw broken(`setting ${setting} can't be ${value}`);
  }

  private onPing({ streamId, flags, length, bytes, start, end }: Readonly<Frame>): void {
    if (streamId !== 0) throw broken('PING belongs to no stream');
    expectLength(length === PING_BYTES, 'PING');
    if ((flags & Flag.ack) !== 0) return;
    this.output.begin(FrameType.ping, Flag.ack, 0, PING_BYTES).bytes(bytes, start, end);
    this.flushSoon();
  }

  private onWindowUpdate({ streamId, length, bytes, start }: Readonly<Frame>): void {
    expectLength(length === 4, 'WINDOW_UPDATE');
    const increment = u32At(bytes, start) & 0x7fffffff;
    if (increment === 0) throw broken('a window must grow');
    if (streamId !== 0) return this.streamOf(streamId)?.widenWindow(increment);
    this.sendWindowBytes += increment;
    if (this.sendWindowBytes > WINDOW_BYTES_MAX)
      throw new ConnectionError(ErrorCode.flowControl, 'a window is too large');
    if (this.senders.size > 0) this.flushSoon();
  }

  /** Returns undefined for a closed stream: the client may have sent the frame before it knew. */
  private streamOf(id: number): Http2Stream | undefined {
    if (id % 2 === 0 || id > this.lastStreamId) throw broken(`stream ${id} has not begun`);
    return this.streams.get(id);
  }

  private checkSilence(): void {
    if (++this.silentChecks >= CHECKS_UNTIL_CLOSE) this.socket.destroy();
    if (this.silentChecks !== CHECKS_UNTIL_PING) return;
    this.output.begin(FrameType.ping, 0, 0, PING_BYTES).u64(0);
    this.flushSoon();
  }

  // Output.

  onQueued(stream: Http2Stream, bytes: number): void {
    this.senders.add(stream);
    this.queuedBytes += bytes;
    if (this.queuedBytes > this.options.outputBytesMax) this.cutOff();
    else this.flushSoon();
  }

  flushSoon(): void {
    if (this.isFlushScheduled) return;
    this.isFlushScheduled = true;
    setImmediate(this.onTurnEnd);
  }

  private readonly onTurnEnd = (): void => {
    this.isFlushScheduled = false;
    if (!this.isWriting) this.flush();
  };

  private readonly onWritten = (error?: Error | null): void => {
    this.isWriting = false;
    if (!error) this.flush();
  };

  private flush(): void {
    if (this.phase === 'ended') return;
    if (this.senders.size > 0) for (const stream of [...this.senders]) this.send(stream);
    if (this.phase === 'draining' && this.streams.size === 0) return this.end();
    if (this.output.length === 0 || !this.socket.writable) return;
    this.isWriting = true;
    this.socket.write(this.output.take(), this.onWritten);
    if (this.socket.isPaused()) this.socket.resume();
  }

  private send(stream: Http2Stream): void {
    const bytes = stream.writeData(Math.min(this.sendWindowBytes, WRITE_BYTES_MAX - this.output.length));
    this.sendWindowBytes -= bytes;
    this.queuedBytes -= bytes;
    if (stream.writeEnd()) return this.closeStream(stream);
    // A stream that had its turn goes to the end of the line.
    if (bytes > 0 || !stream.canSend) this.senders.delete(stream);
    if (stream.canSend) this.senders.add(stream);
    if (bytes > 0) stream.listener?.onSent();
  }

  // The end.

  private closeStream(stream: Http2Stream): void {
    this.streams.delete(stream.id);
    this.senders.delete(stream);
    this.queuedBytes -= stream.queuedBytes;
    if (this.held !== null) this.renewWindow(this.held.close(stream.id));
    stream.close();
  }

  private closeStreams(): void {
    for (const stream of this.streams.values()) this.closeStream(stream);
  }

  private fail(code: ErrorCode, why: string): void {
    if (this.phase === 'ended') return;
    this.options.onCutOff('protocol');
    this.output.goaway(this.lastServedId, code, why);
    this.end();
    this.closeStreams();
  }

  private end(): void {
    const { socket } = this;
    this.phase = 'ended';
    // Input is still read and dropped: closing a socket with unread bytes would take the last frames away.
    socket.resume();
    if (socket.writable) socket.end(this.output.take());
    const timer = setTimeout(() => socket.destroy(), CLOSE_MS).unref();
    socket.once('close', () => clearTimeout(timer));
  }
}

function broken(why: string): ConnectionError {
  return new ConnectionError(ErrorCode.protocol, why);
}

function expectLength(isRight: boolean, frame: string): void {
  if (!isRight) throw new ConnectionError(ErrorCode.frameSize, `${frame} has a wrong length`);
}
