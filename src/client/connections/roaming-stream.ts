/**
 * A long-lived stream that any node can serve, such as the shard map or a watch (docs/design/clients.md#reaching-a-node). It
 * goes through the addresses in rounds, and leaves a node as soon as any of the client's streams finds it silent.
 */
import { AddressRounds, type AddressBook, type AddressPorts } from '../../foundation/base/index.js';
import { MalformedMessage } from '../../foundation/cache-codec/index.js';
import type {
  CancelTimer,
  ClientStreamHandler,
  Timers,
  TransportFailure,
} from '../../foundation/ports/index.js';

export abstract class RoamingStream<Message, Stream extends { close(): void }> {
  /** The most recent failure, for error messages. */
  lastFailure = 'no node has responded yet';
  protected readonly rounds: AddressRounds;
  protected stream: Stream | null = null;
  /** Cancels the open stream's next check, or the wait for the next address. */
  protected cancelTimer: CancelTimer | null = null;

  constructor(
    protected readonly book: AddressBook,
    private readonly addressPorts: AddressPorts,
    private readonly timers: Pick<Timers, 'after'>,
    private readonly decode: (bytes: Uint8Array) => Message,
  ) {
    this.rounds = new AddressRounds(book, addressPorts);
  }

  protected abstract connect(address: string, handler: ClientStreamHandler): Stream;
  protected abstract onMessage(message: Message): void;
  /** Whether the client's other streams should avoid a node that has ended this one with this error. */
  protected abstract blamesNode(code: TransportFailure['code']): boolean;
  /** The stream has left its node. It tries the next one, unless this calls `close`. */
  protected abstract onLeft(failure: TransportFailure): void;

  open(preferred = ''): void {
    const known = this.book.get(this.rounds.next(preferred));
    this.book.silenceListeners.add(this.onSilence);
    const stream: Stream = this.connect(known.address, {
      onOpen: () => void (known.isProven = true),
      onDrain: () => undefined,
      onMessage: (bytes) => {
        if (stream === this.stream) this.take(bytes);
      },
      onEnd: ({ code, message }) => {
        if (stream !== this.stream) return;
        if (this.blamesNode(code)) this.fail(message, code);
        else this.leave(message, code);
      },
    });
    this.stream = stream;
  }

  close(): void {
    this.book.silenceListeners.delete(this.onSilence);
    this.cancelTimer?.();
    this.stream?.close();
    this.stream = this.cancelTimer = null;
  }

  private take(bytes: Uint8Array): void {
    let message: Message;
    try {
      message = this.decode(bytes);
    } catch (error) {
      if (!(error instanceof MalformedMessage)) throw error;
      return this.fail(`malformed response: ${error.message}`);
    }
    this.onMessage(message);
  }

  /** Like `leave`, but the client's other streams avoid the address too. */
  protected fail(message: string, code?: TransportFailure['code']): void {
    this.book.onFailure(this.book.get(this.rounds.address), this.addressPorts);
    this.leave(message, code);
  }

  protected leave(message: string, code: TransportFailure['code'] = 'UNAVAILABLE'): void {
    this.close();
    this.lastFailure = `${this.rounds.address}: ${message}`;
    this.cancelTimer = this.timers.after(this.rounds.leave(), () => this.open(''));
    this.onLeft({ code, message });
  }

  /** This doesn't count toward a round, because the node may still serve this stream. */
  private readonly onSilence = (address: string): void => {
    const better = this.stream === null ? undefined : this.rounds.awayFrom(address);
    if (better === undefined) return;
    this.close();
    this.open(better);
  };
}
