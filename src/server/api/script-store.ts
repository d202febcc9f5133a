/**
 * This node's cache of the scripts that clients can run by SHA-1 digest (EVALSHA). Shards have their own copies
 * (`ShardScripts`), so no shard depends on this cache.
 *
 * A script that is loaded or run on one node is sent to the other nodes over the cluster bus. That message may be lost,
 * or a client may ask another node for the script before the message arrives. So a node queries the other nodes before
 * it replies with NOSCRIPT. When a node connects, it is sent the most recently used scripts, so that they survive a
 * rolling restart. That matters because some libraries, such as bee-queue, load their scripts only once.
 */
import {
  ByteReader,
  ByteWriter,
  copyBytes,
  decodeUtf8,
  EMPTY_BYTES,
  type GroupId,
  type MonoMs,
  type NodeId,
  type Slot,
  type Term,
} from '../../foundation/base/index.js';
import { internalClient, Request, type CommandGateway } from '../gateway/port.js';
import { BusTopic, type BusListener, type MessageBus } from '../../cluster/bus/index.js';
import { type ClusterDirectory } from '../../foundation/topology/index.js';
import { encodeStoreScript, Tag, type Arguments, type Script } from '../../shard/protocol/index.js';
import { SCRIPT_BYTES_MAX, SCRIPT_FLAGS } from '../../shard/lua/index.js';
import { SCRIPT_KEPT_MS, type CompiledScripts } from '../../shard/kv/index.js';
import type { Clock, CreateSha1 } from '../../foundation/ports/index.js';
import type { FunctionStore } from './function-store.js';
import { DIGEST_LENGTH, ScriptCache } from './script-cache.js';
import { describeScript, type StoredScript } from './stored-script.js';
import { needsOf, type ScriptNeeds } from './script-needs.js';

/** How much script text is sent to a node that connects. */
const SHARED_BYTES_MAX = 1024 * 1024;
/** How long to wait for other nodes to respond. */
const REPLY_MS = 300;

export interface ScriptStoreDeps {
  readonly compiled: CompiledScripts;
  readonly bus: MessageBus;
  readonly functions: FunctionStore;
  readonly clock: Pick<Clock, 'monoMs'>;
}

export class ScriptStore extends ScriptCache<StoredScript> implements BusListener {
  /** When this node last saw SCRIPT FLUSH. */
  flushedMs: MonoMs = -Infinity;
  /** The callbacks that wait for each script that was requested from the other nodes. */
  private readonly searches = new Map<string, (() => void)[]>();
  /** Why the last script was rejected. */
  error = '';

  constructor(private readonly deps: ScriptStoreDeps) {
    super();
    deps.bus.listen([BusTopic.script, BusTopic.scriptsFlushed], this);
    // The script is sent like any other, and the empty reply behind it says that nothing more will come.
    deps.bus.handle(BusTopic.scriptQuery, (r, reply, from) => {
      const script = this.peek(r.utf8(Math.min(r.remaining, DIGEST_LENGTH)));
      if (script !== undefined) deps.bus.send(from, BusTopic.script, script.text);
      reply();
    });
  }

  get functions(): FunctionStore {
    return this.deps.functions;
  }

  /** The memory of the compiled scripts and functions. */
  get compiledBytes(): number {
    return this.deps.compiled.bytes;
  }

  /** Like `find`, but takes a `Script.digest`, and also finds function libraries. */
  findByDigest(digest: string): Script | undefined {
    return (
      this.functions.findByDigest(digest) ??
      this.find(Uint8Array.from(digest, (byte) => byte.charCodeAt(0)).toHex())
    );
  }

  /**
   * Returns the script `bytes[start, end)`, storing it if it is new. If it can't be compiled, returns undefined and
   * sets `error`.
   */
  learn(bytes: Uint8Array, start: number, end: number): StoredScript | undefined {
    if (end - start > SCRIPT_BYTES_MAX) {
      this.error = `ERR the script is longer than ${SCRIPT_BYTES_MAX} bytes`;
      return undefined;
    }
    const known = this.findText(bytes, start, end);
    if (known !== undefined) return known;
    const script = this.compile(bytes, start, end);
    if (script === undefined) return undefined;
    if (this.peek(script.name) === undefined) this.sendToAll(BusTopic.script, script.text);
    this.add(script);
    return script;
  }

  /** The needs of the script in argument `at`. Unlike `learn`, it doesn't store the script. */
  needsOfText(args: Arguments, at: number): ScriptNeeds | undefined {
    const start = args.start(at);
    const end = args.end(at);
    if (end - start > SCRIPT_BYTES_MAX) return undefined;
    return this.guess(args.bytes, start, end)?.needs ?? needsOf(decodeUtf8(args.bytes, start, end));
  }

  /** Whether there are other nodes to query. */
  get canSearch(): boolean {
    return this.deps.bus.linked().length > 0;
  }

  /**
   * Requests a script from the other nodes. Calls `done` once it is stored, or once it is clear that none of them has
   * it.
   */
  search(digest: string, done: () => void): void {
    const name = digest.toLowerCase();
    const under = this.searches.get(name);
    if (under !== undefined) return void under.push(done);
    const { bus } = this.deps;
    const callbacks = [done];
    this.searches.set(name, callbacks);
    bus.request(bus.linked(), BusTopic.scriptQuery, (w) => w.utf8(name), {
      timeoutMs: REPLY_MS,
      done: () => {
        // If the script arrived, this search has ended, and another may have begun.
        if (this.searches.get(name) === callbacks) this.endSearch(name);
      },
    });
  }

  /** Removes all scripts from all nodes. */
  flush(): void {
    this.clear();
    this.sendToAll(BusTopic.scriptsFlushed, EMPTY_BYTES);
  }

  onMessage(_from: NodeId, topic: number, bytes: Uint8Array, start: number, end: number): void {
    if (topic === BusTopic.scriptsFlushed) return this.clear();
    // The sender has already checked that the script compiles, so a node that never runs it doesn't have to compile it.
    const script = scriptOf(copyBytes(bytes, start, end), this.deps.compiled.createSha1);
    this.add(script);
    this.endSearch(script.name);
  }

  onLinkUp(node: NodeId): void {
    let bytesLeft = SHARED_BYTES_MAX;
    const recent = this.list()
      .reverse()
      .filter(({ text }) => {
        if (text.length > bytesLeft) return false;
        bytesLeft -= text.length;
        return true;
      });
    for (const { text } of recent.reverse()) this.deps.bus.send(node, BusTopic.script, text);
  }

  private sendToAll(topic: BusTopic, bytes: Uint8Array): void {
    const { bus } = this.deps;
    for (const node of bus.linked()) bus.send(node, topic, bytes);
  }

  private endSearch(digest: string): void {
    const callbacks = this.searches.get(digest) ?? [];
    this.searches.delete(digest);
    for (const done of callbacks) done();
  }

  private compile(bytes: Uint8Array, start: number, end: number): StoredScript | undefined {
    const script = scriptOf(copyBytes(bytes, start, end), this.deps.compiled.createSha1);
    const { error } = readScriptOptions(firstLineOf(script.text));
    const compiled = error === '' ? this.deps.compiled.get(script) : error;
    this.error = typeof compiled === 'string' ? compiled : '';
    return this.error === '' ? script : undefined;
  }

  override clear(): void {
    super.clear();
    this.deps.compiled.clear();
    this.flushedMs = this.deps.clock.monoMs();
  }
}

function scriptOf(text: Uint8Array, createSha1: CreateSha1): StoredScript {
  const { writesNothing, isDeclared } = readScriptOptions(firstLineOf(text));
  return describeScript(text, createSha1, writesNothing, isDeclared && !writesNothing);
}

/** Whether the script `bytes[start, end)` has the flag `no-writes`. The script isn't compiled or stored. */
export function declaresNoWrites(bytes: Uint8Array, start: number, end: number): boolean {
  const hasOptions = bytes[start] === '#'.charCodeAt(0);
  return hasOptions && readScriptOptions(firstLineOf(bytes.subarray(start, end))).writesNothing;
}

/** Returns the first line, including its newline. */
function firstLineOf(text: Uint8Array): string {
  const lineEnd = text.indexOf(10);
  const end = Math.min(lineEnd < 0 ? text.length : lineEnd + 1, 1024);
  return String.fromCharCode(...text.subarray(0, end));
}

// A script's first line can declare options, as in `#!lua flags=no-writes`.

export interface ScriptOptions {
  /** Empty if the options are valid. */
  readonly error: string;
  /** True if the script has a shebang line. */
  readonly isDeclared: boolean;
  readonly writesNothing: boolean;
}

const NONE: ScriptOptions = { error: '', isDeclared: false, writesNothing: false };

function readScriptOptions(text: string): ScriptOptions {
  if (!text.startsWith('#!')) return NONE;
  const lineEnd = text.indexOf('\n');
  if (lineEnd < 0) return reject('ERR Invalid script shebang');
  const [engine = '', ...options] = text
    .slice(0, lineEnd)
    .split(' ')
    .filter((word) => word !== '');
  if (engine !== '#!lua') return reject(`ERR Unexpected engine in script shebang: ${engine}`);
  let writesNothing = false;
  for (const option of options) {
    if (!option.startsWith('flags=')) return reject(`ERR Unknown lua shebang option: ${option}`);
    for (const flag of option.slice('flags='.length).split(',')) {
      if (!SCRIPT_FLAGS.includes(flag)) return reject(`ERR Unexpected flag in script shebang: ${flag}`);
      writesNothing ||= flag === 'no-writes';
    }
  }
  return { error: '', isDeclared: true, writesNothing };
}

function reject(error: string): ScriptOptions {
  return { ...NONE, error };
}

/**
 * How long this node trusts a shard's confirmation that it has stored a script. The shard keeps the script for
 * `SCRIPT_KEPT_MS`, which leaves a margin for delays and differences between clocks.
 */
const TRUSTED_MS = SCRIPT_KEPT_MS / 5;
const RENEW_MS = TRUSTED_MS / 2;
/** The delay before retrying after a shard couldn't store a script or didn't respond. */
const RETRY_MS = 5000;
const DEADLINE_MS = 5000;

export interface ShardScriptsDeps {
  readonly gateway: CommandGateway;
  readonly directory: Pick<ClusterDirectory, 'map' | 'leaderTermOf'>;
  readonly clock: Clock;
}

/** What this node knows about one shard's copy of one script. */
interface Lease {
  /** The shard is guaranteed to have the script until this time. */
  trustedUntilMs: MonoMs;
  /** If the script is used after this time, the node asks the shard to store or renew it. */
  storeAtMs: MonoMs;
  /**
   * The shard leader's term when the lease was created. After a recovery from a lost quorum, a new leader may not have
   * the script.
   */
  readonly term: Term;
}

/**
 * Tracks which shards store which scripts, so that commands can carry a digest instead of the text
 * (docs/design/data.md#scripts).
 *
 * The second time that a script is used on a shard, this node asks the shard to store it. Once the shard has confirmed,
 * the node omits the text for `TRUSTED_MS`, which is much shorter than the shard keeps the script. While the script is
 * in use, the node keeps renewing the confirmation. No client waits for any of this. Until the confirmation, and
 * whenever there is doubt, commands include the text.
 */
export class ShardScripts {
  private leases = new WeakMap<Script, Map<GroupId, Lease>>();

  constructor(private readonly deps: ShardScriptsDeps) {}

  /** Records a use of the script on the shard of `slot`. Returns whether that shard has it. */
  use(script: Script, slot: Slot, nowMs: MonoMs): boolean {
    const { directory } = this.deps;
    const shard = directory.map().shardIdOfSlot(slot);
    if (shard < 0) return false;
    let leases = this.leases.get(script);
    if (leases === undefined) this.leases.set(script, (leases = new Map<GroupId, Lease>()));
    const lease = leases.get(shard);
    const term = directory.leaderTermOf(shard);
    if (lease?.term !== term) {
      leases.set(shard, { trustedUntilMs: 0, storeAtMs: 0, term });
      return false;
    }
    const isStored = nowMs < lease.trustedUntilMs;
    if (nowMs >= lease.storeAtMs) this.store(script, slot, lease, isStored);
    return isStored;
  }

  /** Call this if a shard is missing a script that it had confirmed, for example after its clock jumped. */
  forgetAll(): void {
    this.leases = new WeakMap();
  }

  private store(script: Script, slot: Slot, lease: Lease, isRenewal: boolean): void {
    const { gateway, clock } = this.deps;
    const sentMs = clock.monoMs();
    lease.storeAtMs = sentMs + RETRY_MS;
    const onResult = (_token: number, bytes: Uint8Array, start: number, end: number): void => {
      const result = new ByteReader(bytes, start, end);
      if (result.u8() !== Tag.int) return;
      const isStored = result.u64() === 1;
      lease.trustedUntilMs = isStored ? sentMs + TRUSTED_MS : 0;
      if (isStored) lease.storeAtMs = sentMs + RENEW_MS;
    };
    const command = new ByteWriter(64);
    encodeStoreScript(command, script, !isRenewal);
    gateway.submit(internalClient(onResult), Request.of(command.view(), sentMs + DEADLINE_MS).toSlot(slot));
  }
}
