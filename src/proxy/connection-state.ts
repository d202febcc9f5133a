/** A connection's state as of its last reply, and the commands that restore it on another node. */
import { ByteWriter } from '../foundation/base/index.js';
import { Kind, loginOf, optionAt, REJECTED, type CommandQueue } from './commands.js';
import { bytesOf, contentOf, elementsOf, ERROR, hasText, writeCommand, type Words } from './frames.js';
import { shrink, trim } from './output.js';

/**
 * Errors that say nothing against the command itself. The commands that depend on it must not run, so such a MULTI
 * opens a failed transaction, as it does on a node.
 */
const DENIED = /^(NOPERM|TRYAGAIN|OUTCOMEUNKNOWN|ERR (value|command) (is longer|has more))/;
/** The only errors that don't fail an open transaction. */
const HARMLESS = /^ERR (MULTI calls can not be nested|WATCH inside MULTI)/;
const NAME_OVERHEAD_BYTES = 64;
const INVALIDATIONS = '__redis__:invalidate';
const SESSION_WATCH = bytesOf('*3\r\n$7\r\nSESSION\r\n$5\r\nWATCH\r\n');

export interface StateListener {
  /** Called for each command with `Details.words` that has succeeded. */
  onCommand(words: Words, reply: Uint8Array): void;
}

export class ConnectionState {
  login: Words = [];
  version = 2;
  name = '';
  isMonitor = false;
  /** The number of WATCH commands in effect, including those that failed. */
  watchCount = 0;
  isInTransaction = false;
  /** True if a SELECT was denied. The connection must end, or later commands would use the wrong database. */
  isBroken = false;
  /** The options of CLIENT TRACKING, or null if it is off. */
  tracking: { readonly flags: Words; readonly prefixes: Words; readonly redirect: string } | null = null;
  private caching: Words | null = null;
  private replies: 'on' | 'off' | 'skip' = 'on';
  /** The latest command for each simple setting. */
  private readonly settings = new Map<string, Words>();
  /** The names, by the command that subscribes to them. */
  private readonly subscriptions = new Map<string, Set<string>>();
  private subscriptionBytes = 0;
  /** A SESSION WATCH command for each of them that succeeded. */
  private readonly watches = new ByteWriter();
  private stampedCount = 0;
  private hasTransactionFailed = false;
  private readonly queued = new ByteWriter();
  private queuedCount = 0;
  /** The queued commands that change the state, by their position in the transaction. */
  private readonly queuedSettings = new Map<number, Words>();

  constructor(private readonly listener: StateListener) {}

  get bytes(): number {
    return this.queued.length + this.watches.length + this.subscriptionBytes;
  }

  get isSubscribed(): boolean {
    return this.subscriptionBytes > 0;
  }

  /** Whether the application relies on messages that a new link wouldn't get. A full invalidation makes up for lost ones. */
  get needsEveryMessage(): boolean {
    const isRedirectTarget = this.subscriptions.get('subscribe')?.has(INVALIDATIONS) === true;
    return this.isMonitor || this.subscriptionBytes > (isRedirectTarget ? sizeOfName(INVALIDATIONS) : 0);
  }

  get getsPushes(): boolean {
    return this.isSubscribed || this.isMonitor || this.tracking !== null;
  }

  /** Whether CLIENT REPLY suppresses the next reply. */
  get isMuted(): boolean {
    return this.replies !== 'on';
  }

  /** Whether the state depends on the content of the reply to such a command. */
  needsReply(kind: Kind): boolean {
    return kind >= Kind.setting || this.mayTakeFrames(kind);
  }

  /** Whether the reply to such a command may have several frames. */
  mayTakeFrames(kind: Kind): boolean {
    return kind === Kind.subscription || (kind === Kind.exec && this.queuedSettings.size > 0);
  }

  /**
   * The number of frames in the reply to the queue's first command, as far as its first frames show. SUBSCRIBE has one
   * for each name. In a transaction, they all count as one element, so the reply to EXEC is followed by the rest.
   */
  framesOf(queue: CommandQueue, frames: Uint8Array): number {
    if (queue.firstKind === Kind.subscription) return this.confirmationsOf(queue.firstDetails?.words ?? []);
    const trial = new ConnectionState({ onCommand: () => undefined });
    for (const [command, names] of this.subscriptions) trial.subscriptions.set(command, new Set(names));
    return 1 + trial.applyQueued(this.queuedSettings, frames);
  }

  /** Takes the reply to the queue's first command. Returns whether the application wants that reply. */
  onReply(queue: CommandQueue, bytes: Uint8Array, start: number, end: number): boolean {
    const kind = queue.firstKind;
    if (kind <= Kind.pop && !this.isInTransaction && !this.isMuted && this.caching === null) return true;
    if (kind === Kind.lookup) return false;
    const words = queue.firstDetails?.words;
    let isWanted = !this.isMuted;
    if (this.replies === 'skip') this.replies = 'on';
    if (bytes[start] === ERROR) this.onError(kind, words, contentOf(bytes.subarray(start, end)));
    else if (kind === Kind.exec || kind === Kind.discard) {
      if (this.needsReply(kind)) this.applyQueued(this.queuedSettings, bytes.subarray(start, end));
      this.endTransaction();
    } else if (this.isInTransaction && hasText(bytes, start, '+QUEUED')) this.enqueue(queue, words);
    else if (kind === Kind.multi) this.isInTransaction = true;
    else if (kind === Kind.watch) this.addWatch(bytes, start, end);
    else if (kind === Kind.unwatch) this.unwatch();
    else if (words !== undefined) {
      this.apply(words, bytes.subarray(start, end));
      if (kind === Kind.subscription) isWanted = true;
      else if (words[0] === 'reset' || isClientReply(words)) isWanted = !this.isMuted;
    }
    if (this.caching !== null && !this.isInTransaction && words?.[0] !== 'client') this.caching = null;
    return isWanted;
  }

  /**
   * Writes the commands that restore everything but the login, name and version. Returns the number of replies
   * that must succeed, and the number of further replies that may be errors.
   */
  restore(w: ByteWriter, redirectId: string | undefined): { checked: number; ignored: number } {
    const { tracking } = this;
    const commands = [...this.settings.values()];
    if (tracking !== null) {
      const redirect = tracking.redirect === '' ? [] : ['redirect', redirectId ?? tracking.redirect];
      const prefixes = tracking.prefixes.flatMap((prefix) => ['prefix', prefix]);
      commands.push(['client', 'tracking', 'on', ...tracking.flags, ...prefixes, ...redirect]);
    }
    if (this.isMonitor) commands.push(['monitor']);
    for (const [command, names] of this.subscriptions)
      for (const name of names) commands.push([command, name]);
    if (this.caching !== null) commands.push(this.caching);
    if (this.isInTransaction) commands.push(['multi']);
    for (const command of commands) writeCommand(w, command);
    if (this.hasTransactionFailed) {
      writeCommand(w, REJECTED);
      return { checked: commands.length - 1, ignored: 2 };
    }
    w.bytes(this.queued.view());
    // If a watch can't be restored, only its EXEC fails.
    w.bytes(this.watches.view());
    return { checked: commands.length + this.queuedCount, ignored: this.stampedCount };
  }

  trim(isIdle: boolean): void {
    shrink(this.queued);
    if (isIdle) trim(this.queued);
    trim(this.watches);
  }

  private onError(kind: Kind, words: Words | undefined, error: string): void {
    const isDenied = DENIED.test(error);
    if (kind === Kind.exec) {
      if (!error.startsWith('ERR EXEC without MULTI')) this.endTransaction();
    } else if (kind === Kind.discard && isDenied) this.endTransaction();
    else if (this.isInTransaction) this.hasTransactionFailed ||= !HARMLESS.test(error);
    else if (kind === Kind.multi) this.isInTransaction = this.hasTransactionFailed = isDenied;
    else if (kind === Kind.watch) this.watchCount += Number(!/^(NOAUTH|ERR wrong number)/.test(error));
    else if (words?.[0] === 'select') this.isBroken ||= isDenied;
  }

  /** The reply is a string with the keys' stamps, and so can serve as an argument. */
  private addWatch(bytes: Uint8Array, start: number, end: number): void {
    this.watches.bytes(SESSION_WATCH);
    this.watches.bytes(bytes, start, end);
    this.stampedCount++;
    this.watchCount++;
  }

  private unwatch(): void {
    this.watches.reset();
    this.watchCount = this.stampedCount = 0;
  }

  private enqueue(queue: CommandQueue, words: Words | undefined): void {
    if (this.hasTransactionFailed) return;
    if (words !== undefined) this.queuedSettings.set(this.queuedCount, words);
    queue.copyTo(this.queued, queue.received, queue.received + 1);
    this.queuedCount++;
  }

  /** Returns the number of extra frames. */
  private applyQueued(settings: ReadonlyMap<number, Words>, frames: Uint8Array): number {
    const replies = elementsOf(frames);
    let extra = 0;
    for (const [index, words] of settings) {
      const reply = replies[index + extra];
      if (reply === undefined || reply[0] === ERROR) continue;
      if (words[0]?.endsWith('subscribe')) extra += this.confirmationsOf(words) - 1;
      this.apply(words, reply);
    }
    return extra;
  }

  private confirmationsOf(words: Words): number {
    return words.length - 1 || this.namesOf(words).size || 1;
  }

  private endTransaction(): void {
    this.isInTransaction = this.hasTransactionFailed = false;
    this.unwatch();
    this.queued.reset();
    this.queuedCount = 0;
    if (this.queuedSettings.size > 0) this.queuedSettings.clear();
  }

  private apply(words: Words, reply: Uint8Array): void {
    const [name = ''] = words;
    const login = loginOf(words);
    if (login.length > 0) this.login = login;
    if (name === 'reset') Object.assign(this, new ConnectionState(this.listener));
    else if (name === 'select') this.settings.set(name, words);
    else if (name === 'monitor') this.isMonitor = true;
    else if (name.endsWith('subscribe')) this.applySubscription(words);
    else if (name === 'hello') this.applyHello(words);
    else if (name === 'client') this.applyClient(words);
    this.listener.onCommand(words, reply);
  }

  private applyHello(words: Words): void {
    this.version = Number(words[1] ?? this.version);
    for (let at = 2; at < words.length; at += optionAt(words, at) === 'auth' ? 3 : 2)
      if (optionAt(words, at) === 'setname') this.name = words[at + 1] ?? '';
  }

  private applyClient(words: Words): void {
    const subcommand = optionAt(words, 1);
    const option = optionAt(words, 2);
    if (subcommand === 'setname') this.name = words[2] ?? '';
    else if (subcommand === 'setinfo') this.settings.set(option, words);
    else if (subcommand === 'no-touch' || subcommand === 'no-order') this.settings.set(subcommand, words);
    else if (subcommand === 'caching') this.caching = words;
    else if (subcommand === 'tracking') this.applyTracking(words);
    else if (subcommand === 'reply') {
      if (option === 'on' || option === 'off') this.replies = option;
      else if (this.replies === 'on') this.replies = 'skip';
    }
  }

  private applyTracking(words: Words): void {
    const flags: string[] = [];
    const prefixes = [...(this.tracking?.prefixes ?? [])];
    let redirect = '';
    for (let at = 3; at < words.length; at++) {
      const option = optionAt(words, at);
      if (option === 'prefix') prefixes.push(words[++at] ?? '');
      else if (option === 'redirect') redirect = words[++at] ?? '';
      else flags.push(option);
    }
    this.tracking = optionAt(words, 2) === 'on' ? { flags, prefixes, redirect } : null;
    this.caching = null;
  }

  private applySubscription(words: Words): void {
    const names = this.namesOf(words);
    const isRemoval = optionAt(words, 0).includes('un');
    for (const name of words.length > 1 ? words.slice(1) : names) {
      const before = names.size;
      if (isRemoval) names.delete(name);
      else names.add(name);
      this.subscriptionBytes += (names.size - before) * sizeOfName(name);
    }
  }

  private namesOf(words: Words): Set<string> {
    const command = optionAt(words, 0).replace('un', '');
    const names = this.subscriptions.get(command) ?? new Set();
    this.subscriptions.set(command, names);
    return names;
  }
}

function sizeOfName(name: string): number {
  return name.length + NAME_OVERHEAD_BYTES;
}

/** Whether this is a valid CLIENT REPLY command. */
export function isClientReply(words: Words): boolean {
  return (
    words.length === 3 &&
    words[0] === 'client' &&
    optionAt(words, 1) === 'reply' &&
    ['on', 'off', 'skip'].includes(optionAt(words, 2))
  );
}
