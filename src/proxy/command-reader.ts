/**
 * Moves an application's commands into its upstream connection's queue. It uses the node's parser and passes on only
 * complete commands, so that both count the same commands.
 */
import { BUFFERS, Slab } from '../foundation/base/index.js';
import { Parsed, RespParser } from '../server/api/index.js';
import { COMMANDS, findCommandIndex, type Command } from '../shard/kv/index.js';
import { hasWord, isWord, textOf } from '../shard/protocol/index.js';
import { clientIdAt, Kind, kindOf, optionAt, REJECTED } from './commands.js';
import { isClientReply } from './connection-state.js';
import { bytesOf, contentOf, elementsOf, ERROR, errorFrame, writeCommand, type Words } from './frames.js';
import type { Upstream, UpstreamDeps } from './upstream.js';

/** A chunk's cost in addition to its bytes, so that tiny chunks are limited too. */
const CHUNK_OVERHEAD_BYTES = 128;
const LAST_ID = ['$'];
const NO_SESSION = 'ERR SESSION is not available through quorate proxy, which manages the session itself';
const slab = new Slab();

export class CommandReader {
  /** Null until the first command. */
  upstream: Upstream | null = null;
  /** Once it is set, no more commands are read, and the connection ends with these bytes. */
  lastReply: Uint8Array | null = null;
  /** The size of the input that the parser hasn't seen. */
  backlogBytes = 0;
  /** Whether the commands so far leave a transaction open, assuming that those in flight succeed. */
  isInTransaction = false;
  /** True once pops would only be undone, which uses up a session each time. */
  skipsPops = false;
  private readonly parser: RespParser;
  private readonly chunks: Uint8Array[] = [];
  /** Older chunks, with the oldest last. `shift` would take linear time in a long backlog. */
  private readonly nextChunks: Uint8Array[] = [];
  /** True if the parser has read all input, so that the next chunk needn't wait in the backlog. */
  private needsInput = true;
  /** An XREAD that is waiting for the IDs that replace `$`. */
  private streamRead: { readonly words: Words; readonly timeoutMs: number } | null = null;

  constructor(
    private readonly deps: UpstreamDeps,
    private readonly connect: () => Upstream,
  ) {
    const { commandBytesMax } = deps.options;
    this.parser = new RespParser({ commandBytesMax, valueBytesMax: commandBytesMax });
  }

  get bufferedBytes(): number {
    return this.backlogBytes + this.parser.heldBytes;
  }

  /** Copies the chunk. */
  push(chunk: Uint8Array): void {
    if (this.lastReply !== null) return;
    if (this.needsInput) {
      this.needsInput = false;
      return this.parser.push(chunk);
    }
    this.chunks.push(BUFFERS.hasSize(chunk.length) ? BUFFERS.copy(chunk) : slab.copy(chunk));
    this.backlogBytes += chunk.length + CHUNK_OVERHEAD_BYTES;
  }

  /** Discards the remaining input. */
  end(lastReply = bytesOf('')): void {
    this.lastReply ??= lastReply;
    for (const chunk of [...this.chunks.splice(0), ...this.nextChunks.splice(0)]) BUFFERS.give(chunk);
    this.backlogBytes = 0;
    this.parser.release();
  }

  /** Reads as many commands as the queue takes. If the queue is empty afterward, no complete command is left. */
  read(onlyTransaction: boolean): void {
    const { parser } = this;
    while (this.lastReply === null && this.upstream?.hasRoom !== false) {
      if (onlyTransaction && !this.isInTransaction) return this.end();
      if (this.streamRead !== null && this.upstream !== null) {
        writeCommand(this.upstream.queue.writer, this.streamRead.words);
        this.upstream.queue.add(Kind.plain);
        this.upstream.markBlocking(this.streamRead.timeoutMs);
        this.streamRead = null;
        return;
      }
      const parsed = parser.next();
      if (parsed === Parsed.more) {
        const chunk = this.takeChunk();
        this.needsInput = chunk === undefined;
        if (chunk === undefined) return parser.forgetLargeCommand();
        this.backlogBytes -= chunk.length + CHUNK_OVERHEAD_BYTES;
        parser.push(chunk);
        BUFFERS.give(chunk);
      } else if (parsed === Parsed.error) this.end(errorFrame(parser.error));
      else if (parsed === Parsed.oversized) this.rejectOversized();
      else if (this.add()) this.deps.counters.commands.inc();
      else return parser.requeue();
    }
  }

  private takeChunk(): Uint8Array | undefined {
    const { chunks, nextChunks } = this;
    if (nextChunks.length > 0) return nextChunks.pop();
    while (chunks.length > 1) nextChunks.push(chunks.pop() as Uint8Array);
    return chunks.pop();
  }

  /** Adds the parser's command. Returns false if it has to wait for earlier replies. */
  private add(): boolean {
    const { parser } = this;
    const index = findCommandIndex(parser);
    const kind = kindOf(index, parser);
    if (kind === Kind.closing) {
      this.end(bytesOf(isWord(parser, 0, 'quit') ? '+OK\r\n' : ''));
      return true;
    }
    const upstream = (this.upstream ??= this.connect());
    if (!upstream.hasRoom) return false;
    if (upstream.queue.length === 0) this.isInTransaction = upstream.state.isInTransaction;
    if (kind === Kind.restricted) return this.reject(upstream, NO_SESSION);
    if (kind >= Kind.setting) return this.addWithDetails(upstream, kind);
    const command = index < 0 ? undefined : COMMANDS[index];
    if (
      command?.waitOf !== undefined &&
      !this.isInTransaction &&
      parser.count >= Math.abs(command.arity) &&
      command.blocks(parser)
    )
      return this.addBlocking(upstream, kind, command);
    if (kind === Kind.pop && this.skipsPops && !this.isInTransaction) return true;
    if (kind === Kind.exec) this.isInTransaction = false;
    else if (parser.count === 1 && (kind === Kind.multi || kind === Kind.discard))
      this.isInTransaction = kind === Kind.multi;
    upstream.queue.write(parser);
    if (kind === Kind.script && parser.count > 2) this.addScriptCall(upstream);
    else upstream.queue.add(this.isInTransaction && kind === Kind.pop ? Kind.plain : kind);
    return true;
  }

  private addScriptCall(upstream: Upstream): void {
    const { parser } = this;
    const { scripts } = this.deps;
    upstream.useScripts();
    const hasDigest = isWord(parser, 0, 'evalsha') || isWord(parser, 0, 'evalsha_ro');
    const script = scripts.onCall(parser, hasDigest, upstream.state.login, this.isInTransaction);
    upstream.queue.add(Kind.script, script && { script });
  }

  private addBlocking(upstream: Upstream, kind: Kind, command: Command): boolean {
    const { parser } = this;
    const { queue } = upstream;
    if (queue.length > 0) return false;
    const wait = command.waitOf?.(parser);
    const timeoutMs = wait?.timeoutMs ?? 0;
    if (wait && command.name === 'xread' && hasWord(parser, wait.endAt, LAST_ID))
      this.streamRead = { words: this.resolveLastIds(upstream, wait.firstAt, wait.endAt), timeoutMs };
    else {
      queue.write(parser);
      queue.add(kind);
      upstream.markBlocking(timeoutMs);
    }
    return true;
  }

  /** A resent `$` would skip the entries that were added in the meantime. The result changes as the IDs arrive. */
  private resolveLastIds(upstream: Upstream, keysAt: number, idsAt: number): Words {
    const words = this.words();
    for (let at = idsAt; at < words.length; at++) {
      if (words[at] !== '$') continue;
      const lookup = ['xrevrange', words[keysAt + at - idsAt] ?? '', '+', '-', 'count', '1'];
      const onReply = (reply: Uint8Array): void => {
        if (reply[0] !== ERROR) words[at] = contentOf(elementsOf(elementsOf(reply)[0])[0]) || '0-0';
      };
      writeCommand(upstream.queue.writer, lookup);
      upstream.queue.add(Kind.lookup, { words: lookup, onReply });
    }
    upstream.markBarrier();
    return words;
  }

  private addWithDetails(upstream: Upstream, kind: Kind): boolean {
    const { queue } = upstream;
    const words = this.words();
    const idAt = clientIdAt(words);
    const isAlone = kind === Kind.login || idAt > 0;
    if (isAlone && queue.length > 0) return false;
    // The node must reply to everything. This form has the same permission check.
    if (isClientReply(words)) writeCommand(queue.writer, ['client', 'reply', 'on']);
    else queue.write(this.parser);
    queue.add(kind, idAt > 0 ? { words, idAt } : { words });
    if (words[0] === 'script') upstream.useScripts();
    // The reply to a flush would also remove the scripts of later commands.
    if (isAlone || (words[0] === 'script' && optionAt(words, 1) === 'flush')) upstream.markBarrier();
    if (words[0] === 'reset' && words.length === 1) this.isInTransaction = false;
    return true;
  }

  private rejectOversized(): void {
    const { parser } = this;
    // Later commands may depend on a command such as WATCH.
    if (kindOf(findCommandIndex(parser), parser) > Kind.pop) this.end(errorFrame(parser.excess));
    else this.reject((this.upstream ??= this.connect()), parser.excess);
  }

  private reject({ queue }: Upstream, error: string): true {
    writeCommand(queue.writer, REJECTED);
    queue.add(Kind.restricted, { words: REJECTED, reply: errorFrame(error) });
    return true;
  }

  private words(): string[] {
    const words = Array.from({ length: this.parser.count }, (_, at) => textOf(this.parser, at, Infinity));
    words[0] = optionAt(words, 0);
    return words;
  }
}
