/** Ends abandoned sessions in the background, which stops their commands and requeues their unused pops. */
import { Backoff } from '../foundation/base/index.js';
import { contentOf, ERROR, type Words } from './frames.js';
import { Link } from './link.js';
import { HEALTH, type KnownNode, type Nodes } from './nodes.js';
import type { ProxyPorts } from './options.js';

const RETRY = new Backoff(100, 2_000);
const WAITING_MAX = 20_000;
const ATTEMPTS_AT_ONCE = 32;
const ATTEMPT_MS_MAX = 15_000;
/** By then, the session has expired. */
const GIVE_UP_MS = 15 * 60_000;

interface Ending {
  readonly commands: readonly Words[];
  readonly addedMs: number;
  dueMs: number;
  failures: number;
  node: KnownNode | null;
}

export class SessionEnder {
  private readonly waiting = new Set<Ending>();
  private readonly attempts = new Map<Link, KnownNode>();

  constructor(
    private readonly ports: ProxyPorts,
    private readonly nodes: Nodes,
  ) {}

  get count(): number {
    return this.waiting.size + this.attempts.size;
  }

  /**
   * The application has the replies up to `delivered`. `onlyNode` is the session's node if it was never resumed. That node
   * knows which shards the session has used, whereas any other has to write to all of them.
   */
  add(login: Words, token: string, delivered: number, onlyNode: KnownNode | null): void {
    if (this.waiting.size >= WAITING_MAX) return this.giveUp('too many sessions are waiting to be ended');
    const end = ['SESSION', 'END', token, String(delivered), ...(onlyNode === null ? [] : ['UNMOVED'])];
    const commands = [HEALTH, login, end].filter(({ length }) => length > 0);
    const nowMs = this.ports.clock.monoMs();
    this.waiting.add({ commands, addedMs: nowMs, dueMs: nowMs, failures: 0, node: onlyNode });
    this.startDue();
  }

  tick(): void {
    for (const [link, node] of this.attempts) {
      link.tick();
      if (link.silentMs >= ATTEMPT_MS_MAX || this.nodes.hasBetterThan(node))
        link.onError("the node doesn't respond");
    }
    this.startDue();
  }

  close(): void {
    if (this.count > 0) this.giveUp('the proxy is stopping');
    for (const link of this.attempts.keys()) link.destroy();
  }

  private startDue(): void {
    const nowMs = this.ports.clock.monoMs();
    for (const ending of this.waiting) {
      if (this.attempts.size >= ATTEMPTS_AT_ONCE) return;
      if (ending.dueMs <= nowMs) this.start(ending);
    }
  }

  private start(ending: Ending): void {
    const first = ending.failures === 0 && ending.node?.status === 'healthy' ? ending.node : null;
    const node = (ending.node = first ?? this.nodes.choose(ending.failures === 0 ? null : ending.node));
    let replies = 0;
    const finish = (): void => {
      link.destroy();
      node.users--;
      this.attempts.delete(link);
    };
    const link: Link = new Link(this.ports.connect, node.address, {
      onFrame: (bytes, start, end) => {
        const reply = bytes.subarray(start, end);
        if (++replies === 1) return node.onHealth(reply);
        if (reply[0] !== ERROR && replies < ending.commands.length) return;
        finish();
        if (reply[0] !== ERROR) return this.startDue();
        const error = contentOf(reply);
        if (node.status === 'healthy' && /^(OUTCOMEUNKNOWN|NOPERM|NOAUTH|WRONGPASS)/.test(error))
          this.giveUp(error);
        else this.retry(ending, error);
      },
      onLost: (problem) => {
        finish();
        this.retry(ending, problem);
      },
    });
    node.users++;
    this.waiting.delete(ending);
    this.attempts.set(link, node);
    for (const command of ending.commands) link.add(command);
    link.flush();
  }

  private retry(ending: Ending, problem: string): void {
    ending.dueMs = this.ports.clock.monoMs() + RETRY.jitteredMs(++ending.failures, this.ports.entropy);
    if (ending.dueMs - ending.addedMs > GIVE_UP_MS) this.giveUp(problem);
    else this.waiting.add(ending);
  }

  private giveUp(why: string): void {
    this.ports.logger.warn('a session could not be ended', { why });
  }
}
