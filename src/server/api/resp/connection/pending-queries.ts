/**
 * One connection's commands whose replies are made from several results: scans and transactions. Each query has a token
 * of its own, which contains a small index that is reused once the result has arrived.
 */
import { assert, type ByteReader } from '../../../../foundation/base/index.js';
import { FIRST_QUERY_TOKEN, type Queries } from '../../../gateway/port.js';
import type { MultiShardCommand, PartedCommand, QueryingCommand } from '../scans/multi-shard-command.js';

/** A scan has one or more cursors, and each sends one query at a time. Each result comes back with its `token`. */
export interface ScanQuerySender {
  sendScanQuery(scan: QueryingCommand, cursor: number, token: number): void;
}

export class PendingQueries implements Queries {
  count = 0;
  keptBytes = 0;
  private readonly commands: (MultiShardCommand | null)[] = [];
  private readonly parts: number[] = [];
  private readonly free: number[] = [];
  /** The command whose parts are being submitted. */
  private parted: PartedCommand | null = null;
  private scan: QueryingCommand | null = null;
  /** The command that all later commands have to wait for. */
  private blocking: MultiShardCommand | null = null;
  /** The scan's cursors that have a query to send. */
  private cursorsToQuery: number[] = [];

  /**
   * Whether later commands have to wait for an incomplete command. They wait for a scan, which could otherwise see
   * their effects in the shards that it hasn't read yet. They also wait for a transaction whose outcome affects them,
   * such as one that contains SELECT.
   */
  get isBlocked(): boolean {
    return this.blocking !== null;
  }

  beginScan(scan: QueryingCommand): void {
    assert(this.scan === null, 'a scan began before the last one was complete');
    this.scan = this.blocking = scan;
    for (let cursor = 0; cursor < scan.cursorCount; cursor++) this.cursorsToQuery.push(cursor);
  }

  /** If the scan has to wait for memory, `wake` is called later. */
  sendScanQueries(sender: ScanQuerySender, wake: () => void): void {
    const { scan, cursorsToQuery } = this;
    if (scan === null || cursorsToQuery.length === 0 || scan.mayQuery?.(wake) === false) return;
    this.cursorsToQuery = [];
    for (const cursor of cursorsToQuery) sender.sendScanQuery(scan, cursor, this.add(scan, cursor));
  }

  /** With `isBlocking`, later commands have to wait for this one. */
  beginParts(command: PartedCommand, isBlocking = false): void {
    this.parted = command;
    if (isBlocking) this.blocking = command;
  }

  /** Adds a part to the most recently started command, and returns its token. */
  addPart(): number {
    const command = this.parted;
    assert(command, 'a part without a command');
    return this.add(command, command.nextPart());
  }

  private add(command: MultiShardCommand, part: number): number {
    const index = this.free.pop() ?? this.commands.length;
    this.commands[index] = command;
    this.parts[index] = part;
    this.count++;
    return FIRST_QUERY_TOKEN + index;
  }

  commandOf(token: number): MultiShardCommand {
    const command = this.commands[token - FIRST_QUERY_TOKEN];
    assert(command, `part ${token} has no command, or already has its result`);
    return command;
  }

  sequenceOf(token: number): number {
    return this.commandOf(token).sequence;
  }

  /** Passes a part's result to its command. The command's `isComplete` then shows whether it was the last one. */
  takeResult(token: number, reader: ByteReader, bytesMax: number): void {
    const command = this.commandOf(token);
    const index = token - FIRST_QUERY_TOKEN;
    const part = this.parts[index] as number;
    this.commands[index] = null;
    this.free.push(index);
    this.count--;
    this.keptBytes -= command.keptBytes;
    if (command.takeResult(part, reader, bytesMax)) this.cursorsToQuery.push(part);
    if (!command.isComplete) this.keptBytes += command.keptBytes;
    else if (command === this.blocking) this.unblock();
  }

  /** Also call this when the connection is closed. */
  unblock(): void {
    this.scan?.close?.();
    this.blocking = this.scan = null;
  }
}
