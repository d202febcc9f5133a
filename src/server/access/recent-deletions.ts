/**
 * The most recent delete requests that clients sent to this node, for `quorate explain`
 * (docs/design/cluster.md#who-deleted-a-key). They are kept in a ring buffer that grows to a fixed size. After that, adding
 * a request allocates nothing.
 *
 * A request is added when it is admitted, so this class doesn't know whether it actually deleted anything. A command
 * that deletes a key by giving it an expiry time in the past isn't added. The requests reveal users and their addresses
 * for any key, so reading them takes the administrative permission `quorate|trace`.
 *
 * Keys are identified by a 32-bit hash, so a full buffer shows a wrong sender for about one key in 500,000. Times are
 * reported as ages on the monotonic clock, so wrong wall clocks don't reorder the requests of different nodes.
 */
import { hashBytes, type MonoMs } from '../../foundation/base/index.js';
import type { DeletionRequest } from '../../foundation/ports/index.js';
import type { Login } from './principal.js';

export const RECENT_DELETIONS_MAX = 8192;
/** The maximum number of results, counted separately for requests that name the key and requests for all keys. */
const FOUND_MAX = 8;

export class RecentDeletions {
  private readonly hashes = new Int32Array(RECENT_DELETIONS_MAX);
  private readonly isForAllKeys = new Uint8Array(RECENT_DELETIONS_MAX);
  private readonly timesMs = new Float64Array(RECENT_DELETIONS_MAX);
  // These arrays refer to existing strings, so nothing is copied. Storing the `Login` instead would keep
  // its whole connection in memory.
  private readonly commands: string[] = [];
  private readonly users: string[] = [];
  private readonly addresses: string[] = [];
  private readonly protocols: string[] = [];
  private addedCount = 0;

  /** The key is `bytes[start, end)`. */
  addKey(login: Login, command: string, bytes: Uint8Array, start: number, end: number, nowMs: MonoMs): void {
    const at = this.add(login, command, nowMs);
    this.hashes[at] = hashBytes(bytes, start, end);
    this.isForAllKeys[at] = 0;
  }

  addAllKeys(login: Login, command: string, nowMs: MonoMs): void {
    this.isForAllKeys[this.add(login, command, nowMs)] = 1;
  }

  /**
   * Returns the newest requests that name this key, and the newest that cover all keys. Repeats from one client appear
   * once.
   */
  find(key: Uint8Array, nowMs: MonoMs): DeletionRequest[] {
    const hash = hashBytes(key) | 0;
    const [ofKey, ofAllKeys] = [new Map<string, DeletionRequest>(), new Map<string, DeletionRequest>()];
    for (let back = 1; back <= Math.min(this.addedCount, RECENT_DELETIONS_MAX); back++) {
      const at = (this.addedCount - back) % RECENT_DELETIONS_MAX;
      const isForAllKeys = this.isForAllKeys[at] === 1;
      const found = isForAllKeys ? ofAllKeys : ofKey;
      if (found.size === FOUND_MAX || (!isForAllKeys && this.hashes[at] !== hash)) continue;
      const request = this.requestAt(at, nowMs);
      const sender = `${request.user} ${request.address} ${request.command}`;
      if (!found.has(sender)) found.set(sender, request);
    }
    return [...ofKey.values(), ...ofAllKeys.values()];
  }

  private add({ principal, client }: Login, command: string, nowMs: MonoMs): number {
    const at = this.addedCount++ % RECENT_DELETIONS_MAX;
    this.timesMs[at] = nowMs;
    this.commands[at] = command;
    this.users[at] = principal.name;
    this.addresses[at] = client.address;
    this.protocols[at] = client.protocol;
    return at;
  }

  private requestAt(at: number, nowMs: MonoMs): DeletionRequest {
    return {
      user: this.users[at] as string,
      address: this.addresses[at] as string,
      protocol: this.protocols[at] as string,
      command: this.commands[at] as string,
      ageMs: Math.round(nowMs - (this.timesMs[at] as number)),
      isForAllKeys: this.isForAllKeys[at] === 1,
    };
  }
}
