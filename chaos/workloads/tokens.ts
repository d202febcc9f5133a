/**
 * Moves tokens between keys in different shards. There are three groups of keys: lists, sets, and the names of one set
 * that is renamed. After the tokens are created, each exists exactly once in each group.
 */
import type { Prng } from '../../src/foundation/base/index.js';
import type { Reply } from '../clients/resp-client.js';
import { ConservingWorkload, replyCheck, type CheckedRequest } from './conserving-workload.js';
import {
  isMissingKeyError,
  itemsOf,
  multi,
  script,
  type Command,
  type RequestKinds,
  type Round,
} from './workload.js';

/** There are so few tokens that lists are often empty, which lets RENAMENX move a whole list. */
export const TOKENS = ['a', 'b', 'c', 'd'];
const GROUPS = ['list', 'set', 'name'] as const;
const PLACES = [0, 1, 2];
const CREATE = `if redis.call('SETNX', KEYS[1], 1) == 1 then
  redis.call('RPUSH', KEYS[2], unpack(ARGV)) redis.call('SADD', KEYS[3], unpack(ARGV)) redis.call('SADD', KEYS[4], unpack(ARGV))
end`;

export interface TokenOptions {
  readonly keyPrefix: string;
  /** The destination of SUNIONSTORE, which is never read. */
  readonly scratchKey: string;
  /**
   * If true, `open` must succeed first, and the tokens must always exist. Otherwise, one of the random requests creates
   * them.
   */
  readonly isOpenedFirst: boolean;
}

export class TokenWorkload extends ConservingWorkload {
  readonly name = 'tokens';
  readonly reads: readonly Command[];
  /** The key that exists once the tokens have been created. */
  private readonly marker: string;

  constructor(
    private readonly options: TokenOptions,
    kinds?: RequestKinds,
  ) {
    super(kinds);
    this.marker = `${options.keyPrefix}created`;
    const readsOf = (group: (typeof GROUPS)[number]): Command[] =>
      PLACES.map((place) => this.keyOf(group, place)).map((key) =>
        group === 'list' ? ['LRANGE', key, '0', '-1'] : ['SMEMBERS', key],
      );
    this.reads = [['EXISTS', this.marker], ...GROUPS.flatMap(readsOf)];
  }

  /** Creates the tokens, unless they exist. Returns false if the request failed. */
  open(): Round<boolean> {
    return this.send([this.create(0, 0)]);
  }

  problemIn([created, ...places]: readonly Reply[]): string | null {
    const expected = this.options.isOpenedFirst || created === 1 ? TOKENS.join(' ') : '';
    for (const group of GROUPS) {
      const tokens = places.splice(0, PLACES.length).flatMap((place) => itemsOf(place) as string[]);
      const found = tokens.sort().join(' ');
      if (found !== expected) return `found the tokens [${found}] instead of [${expected}] in the ${group}s`;
    }
    return null;
  }

  protected readAll(): CheckedRequest {
    return this.auditBy('MULTI', multi(...this.reads));
  }

  protected draw(prng: Prng): CheckedRequest {
    const { scratchKey, isOpenedFirst } = this.options;
    const [from, to] = prng.shuffle([...PLACES]) as [number, number];
    const [lists, sets, names] = GROUPS.map((group) => [this.keyOf(group, from), this.keyOf(group, to)]) as [
      string[],
      string[],
      string[],
    ];
    const allSets = PLACES.map((place) => this.keyOf('set', place));
    const isWhole = (count: Reply): boolean => count === TOKENS.length || (count === 0 && !isOpenedFirst);
    const command = (
      kind: string,
      args: string[],
      isPossible?: (reply: Reply) => boolean,
    ): CheckedRequest => ({
      kind,
      request: [[kind, ...args]],
      ...(isPossible && { check: replyCheck(isPossible) }),
    });
    return this.kinds.pick<CheckedRequest>(prng, [
      ...(isOpenedFirst ? [] : [this.create(from, to)]),
      command('LMOVE', [...lists, 'LEFT', 'RIGHT']),
      command('BLMOVE', [...lists, 'RIGHT', 'LEFT', '0.05']),
      command('SMOVE', [...sets, prng.pick(TOKENS)]),
      command('RENAME', names, (reply) => reply === 'OK' || isMissingKeyError(reply)),
      command('SUNIONSTORE', [scratchKey, ...allSets], isWhole),
      command('SUNION', allSets, (reply) => isWhole(itemsOf(reply).length)),
      this.readAll(),
      this.readAll(),
      command('RENAMENX', lists, (reply) => reply === 0 || reply === 1 || isMissingKeyError(reply)),
      { kind: 'SDK LMOVE', request: { sdk: 'call', command: ['LMOVE', ...lists, 'RIGHT', 'LEFT'] } },
    ]);
  }

  private create(a: number, b: number): CheckedRequest {
    const keys = [this.marker, this.keyOf('list', a), this.keyOf('set', b), this.keyOf('name', a)];
    return { kind: 'create', request: [script(CREATE, keys, ...TOKENS)] };
  }

  private keyOf(group: (typeof GROUPS)[number], place: number): string {
    return `${this.options.keyPrefix}${group}${place}`;
  }
}
