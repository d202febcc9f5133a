/**
 * The scripts that the proxy's applications use. Nodes keep scripts only in memory, and clients load theirs again only
 * after a broken connection. So the proxy does that for them whenever a link was lost (docs/design/sessions.md#the-proxy).
 */
import { DIGEST_LENGTH, SCRIPT_BYTES_MAX, ScriptCache } from '../server/api/index.js';
import { assert, copyBytes, decodeLatin1, EMPTY_BYTES } from '../foundation/base/index.js';
import { textOf, type Arguments } from '../shard/protocol/index.js';
import { isSameLogin, optionAt, type Script } from './commands.js';
import { bytesOf, contentOf, elementsOf, ERROR, hasText, type Words } from './frames.js';
import { Link } from './link.js';
import { CONNECT_MS_MAX, NODE_IS_FULL, SILENT_MS_MAX, type KnownNode } from './nodes.js';
import type { ProxyPorts } from './options.js';

const DID_NOT_LOAD = ['-NOSCRIPT', '-NOPERM', '-NOAUTH'];

/** A connection that waits for its node to get the scripts. */
interface Waiter {
  advance(): void;
  onLost(problem: string): void;
}

export class Scripts {
  /** How often the nodes may have lost scripts. */
  doubts = 0;
  /** The number of scripts that were needed, and couldn't be restored. */
  losses = 0;
  private readonly cache = new ScriptCache<Script>();
  private readonly waiting = new Map<Waiter, KnownNode>();
  /** The link of the one restoration in progress. After a failure, it stays until the next tick. */
  private link: Link | null = null;
  private node: KnownNode | null = null;

  constructor(private readonly ports: ProxyPorts) {}

  /**
   * Notes an EVAL or EVALSHA before it is sent, because a stored reply to it would load nothing. Returns the script if
   * `onReply` has to see the reply.
   */
  onCall(args: Arguments, hasDigest: boolean, login: Words, isQueued: boolean): Script | undefined {
    const start = args.start(1);
    const end = args.end(1);
    if (hasDigest ? end - start !== DIGEST_LENGTH : end === start || end - start > SCRIPT_BYTES_MAX) return;
    const script = hasDigest
      ? (this.cache.findAt(args, 1) ?? this.add(textOf(args, 1), EMPTY_BYTES, login))
      : (this.cache.findText(args.bytes, start, end) ??
        this.addText(copyBytes(args.bytes, start, end), login));
    if (!hasDigest) script.loadedMs = this.ports.clock.monoMs();
    // NOSCRIPT would tear the transaction, so the application must be sure that the script exists.
    script.isNeeded ||= isQueued;
    return script.isNeeded && isSameLogin(script.login, login) ? undefined : script;
  }

  onReply(script: Script, login: Words, bytes: Uint8Array, start: number): void {
    if (!DID_NOT_LOAD.some((error) => hasText(bytes, start, error))) this.need(script, login);
    else if (!script.isNeeded) this.cache.delete(script);
  }

  /** Takes a SCRIPT command that has succeeded. */
  onScriptCommand(words: Words, login: Words, reply: Uint8Array): void {
    const subcommand = optionAt(words, 1);
    if (subcommand === 'flush') this.cache.clear();
    else if (subcommand === 'load') this.need(this.addText(bytesOf(words[2] ?? ''), login), login);
    else if (subcommand === 'exists') {
      for (const [i, exists] of elementsOf(reply).entries())
        if (contentOf(exists) === '1') this.need(this.add(words[2 + i] ?? '', EMPTY_BYTES, login), login);
    }
  }

  /** Whether the node's scripts were restored since `doubts` had this value. If not, `waiter` is called when it should check again. */
  areRestored(node: KnownNode, doubts: number, login: Words, waiter: Waiter): boolean {
    if (node.restoredDoubts < doubts && this.link === null)
      this.restore(node, this.doubts, this.cache.list(), login);
    if (node.restoredDoubts >= doubts) return true;
    this.waiting.set(waiter, node);
    return false;
  }

  tick(): void {
    this.link?.tick();
    const silentMsMax = this.node?.status === 'failing' ? SILENT_MS_MAX : CONNECT_MS_MAX;
    if (this.link !== null && (this.link.isClosed || this.link.silentMs >= silentMsMax)) this.close();
  }

  /** Ends the restoration in progress. A connection that still needs one begins the next. */
  close(): void {
    const waiting = [...this.waiting.keys()];
    this.link?.destroy();
    this.link = null;
    this.waiting.clear();
    for (const waiter of waiting) waiter.advance();
  }

  /** Restores the scripts of one login, and then the rest. */
  private restore(node: KnownNode, doubts: number, scripts: readonly Script[], fallback: Words): void {
    assert(doubts > node.restoredDoubts, 'scripts were restored twice');
    this.link?.destroy();
    const login = scripts[0]?.login;
    if (login === undefined) {
      node.restoredDoubts = doubts;
      if (this.link !== null) this.close();
      return;
    }
    const own = scripts.filter((script) => isSameLogin(script.login, login));
    const rest = scripts.filter((script) => !isSameLogin(script.login, login));
    let at = -1;
    const link: Link = new Link(this.ports.connect, node.address, {
      onLost: () => undefined,
      onFrame: (bytes, start, end) => {
        const reply = contentOf(bytes.subarray(start, end));
        const script = own[at++];
        if (bytes[start] === ERROR) {
          if (node.status === 'healthy' && /^(WRONGPASS|NOAUTH|ERR AUTH)/.test(reply))
            for (const each of own) this.disown(each, fallback);
          link.destroy();
          // The node has no room for this link, so its waiters try another node.
          if (reply.startsWith(NODE_IS_FULL))
            for (const [waiter, used] of [...this.waiting]) if (used === node) waiter.onLost(reply);
          return;
        }
        if (script !== undefined && reply !== '1' && this.cache.delete(script))
          this.losses += Number(reply === '0' && script.isNeeded);
        if (at === own.length) this.restore(node, doubts, rest, fallback);
      },
    });
    this.link = link;
    this.node = node;
    // Either command shows whether the link is logged in.
    link.add(login.length > 0 ? login : ['SESSION', 'NODES']);
    const nowMs = this.ports.clock.monoMs();
    for (const { name, text, loadedMs } of own) {
      const words = ['SESSION', 'SCRIPT', name, String(Math.floor(nowMs - loadedMs))];
      link.add(text.length === 0 ? words : [...words, decodeLatin1(text, 0, text.length)]);
    }
    link.flush();
  }

  /** The script's login no longer works. Others may rely on the script, so its loss must still be noticed. */
  private disown(script: Script, fallback: Words): void {
    if (!this.cache.delete(script) || !script.isNeeded) return;
    if (isSameLogin(script.login, fallback)) this.losses++;
    else this.cache.add({ ...script, text: EMPTY_BYTES, login: fallback });
  }

  private need(script: Script, login: Words): void {
    script.isNeeded = true;
    script.login = login;
  }

  private addText(text: Uint8Array, login: Words): Script {
    return this.add(this.ports.createSha1().update(text).digest('hex'), text, login);
  }

  private add(digest: string, text: Uint8Array, login: Words): Script {
    const known = this.cache.find(digest);
    if (known !== undefined && text.length === 0) return known;
    const loadedMs = this.ports.clock.monoMs();
    const script = { isNeeded: false, login, ...known, name: digest.toLowerCase(), text, loadedMs };
    if (known !== undefined) this.cache.delete(known);
    this.cache.add(script);
    return script;
  }
}
