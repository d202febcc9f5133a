/**
 * Decides whether a user's rules allow a command with its arguments. Clients' commands, those of scripts and ACL DRYRUN all
 * come here. A check allocates nothing.
 *
 * Redis lets every user list and flush all keys who may run these commands. Here the patterns of keys hold for them, too.
 */
import { KeyUse, type Act, type Grant, type Permissions } from '../../../access/index.js';
import { MatchBudget } from '../../../base/index.js';
import {
  factsOf,
  isCategory,
  redisFactsOf,
  type CommandFacts,
  type KeySpecification,
} from '../commands/server/command-facts.js';
import { isWord } from '../dispatch/arguments.js';
import type { CommandSpec } from '../dispatch/command-spec.js';
import { isRedisCommand, isUnservedAclName } from '../dispatch/redis-command-names.js';
import { parseInteger } from '../protocol/integers.js';
import type { Arguments } from '../protocol/parser.js';

/** Results of `CommandRights.check`. Any other one is the index of the key or channel that is not allowed. */
export const Verdict = { allowed: -1, commandDenied: -2, otherKeysDenied: -3, tooMuchWork: -4 } as const;

type Check = (grant: Grant, args: Arguments, budget: MatchBudget) => number;

/** The error for `Verdict.tooMuchWork`. */
export const ACL_TOO_MUCH_WORK =
  "ERR checking this command against the user's ACL patterns takes too much work; send fewer or shorter keys or channels";

/** Commands that the audit trail always records. */
const ADMINISTRATIVE: ReadonlySet<string> = new Set(
  (
    'acl|setuser acl|deluser config|set config|resetstat client|kill client|pause client|unpause flushall flushdb swapdb ' +
    'save bgsave bgrewriteaof monitor script|flush slowlog|reset latency|reset acl|log'
  ).split(' '),
);

/** Commands that are meant to delete the keys of their first key specification, or all keys. */
const DELETING: ReadonlySet<string> = new Set(
  'del unlink getdel delex delifeq rename renamenx move flushdb flushall'.split(' '),
);

/** Subcommands that are served, and that Redis 7.0 doesn't have. */
const NEWER_SUBCOMMANDS: readonly string[] = ['client|setinfo', 'client|no-touch'];

/** Whether a rule may name this command, `command|subcommand` or `@category`. */
export function isRedisName(name: string): boolean {
  if (isUnservedAclName(name)) return true;
  if (name.startsWith('@')) return isCategory(name.slice(1));
  return isRedisCommand(name) || redisFactsOf(name) !== null || NEWER_SUBCOMMANDS.includes(name);
}

/** What a command or subcommand needs of a user. */
export class CommandRights implements Act {
  readonly name: string;
  readonly categories: readonly string[];
  readonly needsLogin: boolean;
  /** For a command with subcommands: whether one of them is. */
  readonly isAdministrative: boolean;
  readonly isDeleting: boolean;
  readonly keys: readonly (KeySpecification & { readonly uses: number })[];
  /** Holds the steps that the last `check` took. They depend only on the rules and the arguments. */
  readonly budget = new MatchBudget();
  /** The last part of the name. */
  private readonly word: string;
  private readonly special: Check | undefined;

  private constructor(
    facts: CommandFacts,
    readonly subcommands: readonly CommandRights[],
  ) {
    this.name = facts.name;
    this.word = facts.name.slice(facts.name.indexOf('|') + 1);
    this.categories = facts.categories;
    this.needsLogin = !facts.flags.includes('no_auth');
    this.isAdministrative = ADMINISTRATIVE.has(facts.name) || subcommands.some((sub) => sub.isAdministrative);
    this.isDeleting = DELETING.has(facts.name);
    this.keys = facts.keys
      .filter(({ flags }) => !flags.includes('not_key'))
      .map((key) => ({ ...key, uses: usesOf(key) }));
    this.special = SPECIAL_CHECKS.get(facts.name);
  }

  static of(spec: CommandSpec): CommandRights {
    const facts = factsOf(spec);
    const subcommands = (spec.subcommands ?? []).map((sub) => {
      const name = `${spec.name}|${sub.name}`;
      const categories = NEWER_SUBCOMMANDS.includes(name) ? ['slow', 'connection'] : facts.categories;
      return new CommandRights(redisFactsOf(name) ?? { ...facts, name, categories }, []);
    });
    return new CommandRights(facts, subcommands);
  }

  /** The rights for the subcommand that the arguments name, or else these. */
  resolve(args: Arguments): CommandRights {
    if (args.count > 1) for (const sub of this.subcommands) if (isWord(args, 1, sub.word)) return sub;
    return this;
  }

  /** What kind of thing a verdict is about. */
  reasonOf(verdict: number): 'command' | 'key' | 'channel' {
    if (verdict === Verdict.commandDenied) return 'command';
    return this.categories.includes('pubsub') ? 'channel' : 'key';
  }

  check(permissions: Permissions, args: Arguments): number {
    const { budget } = this;
    budget.reset();
    if (permissions.allowsEverything || !this.needsLogin) return Verdict.allowed;
    let verdict: number = Verdict.commandDenied;
    for (const grant of permissions.grantsFor(this)) {
      verdict = this.special === undefined ? this.checkKeys(grant, args) : this.special(grant, args, budget);
      if (verdict === Verdict.allowed) break;
      if (budget.isSpent) return Verdict.tooMuchWork;
    }
    return verdict;
  }

  private checkKeys(grant: Grant, args: Arguments): number {
    const { budget } = this;
    for (const key of this.keys) {
      for (let at = firstKeyAt(key), last = lastKeyAt(key, args); at <= last; at += key.step) {
        if (!grant.allowsKey(key.uses, args.bytes, args.start(at), args.end(at), budget)) return at;
      }
    }
    return Verdict.allowed;
  }
}

export function firstKeyAt({ firstAt, isCounted }: KeySpecification): number {
  return isCounted ? firstAt + 1 : firstAt;
}

/** A command with too few arguments has fewer keys here. It is refused when it runs. */
export function lastKeyAt({ firstAt, last, isCounted }: KeySpecification, args: Arguments): number {
  if (last < 0) return args.count + last;
  const after = isCounted ? parseInteger(args.bytes, args.start(firstAt), args.end(firstAt)) || 0 : last;
  return Math.min(firstAt + after, args.count - 1);
}

function usesOf({ flags }: KeySpecification): number {
  const writes = ['insert', 'update', 'delete'].some((flag) => flags.includes(flag));
  return (flags.includes('access') ? KeyUse.read : 0) | (writes ? KeyUse.write : 0);
}

function allKeys(uses: number): Check {
  return (grant) => (grant.allowsAllKeys(uses) ? Verdict.allowed : Verdict.otherKeysDenied);
}

const allNames = allKeys(KeyUse.none);

function namesLike(grant: Grant, args: Arguments, at: number, budget: MatchBudget): boolean {
  return grant.allowsKeysLike(KeyUse.none, args.bytes, args.start(at), args.end(at), budget);
}

/** SET reads its key only with these options. */
const READING_OPTIONS: readonly string[] = ['get', 'ifeq', 'ifne', 'ifdeq', 'ifdne'];

const checkSet: Check = (grant, args, budget) => {
  let uses: number = KeyUse.write;
  for (let at = 3; at < args.count; at++) {
    for (const option of READING_OPTIONS) if (isWord(args, at, option)) uses = KeyUse.both;
  }
  return grant.allowsKey(uses, args.bytes, args.start(1), args.end(1), budget) ? Verdict.allowed : 1;
};

const checkScan: Check = (grant, args, budget) => {
  let hasPattern = false;
  for (let at = 2; at + 1 < args.count; at += 2) {
    if (!isWord(args, at, 'match')) continue;
    if (!namesLike(grant, args, at + 1, budget)) return Verdict.otherKeysDenied;
    hasPattern = true;
  }
  return hasPattern ? Verdict.allowed : allNames(grant, args, budget);
};

/** With BCAST a client is told the names of keys that it hasn't read. */
const checkTracking: Check = (grant, args, budget) => {
  let isBroadcast = false;
  let hasPrefix = false;
  for (let at = 3; at < args.count; at++) {
    isBroadcast ||= isWord(args, at, 'bcast');
    if (!isWord(args, at, 'prefix') || at + 1 === args.count) continue;
    if (!namesLike(grant, args, ++at, budget)) return Verdict.otherKeysDenied;
    hasPrefix = true;
  }
  return isBroadcast && !hasPrefix ? allNames(grant, args, budget) : Verdict.allowed;
};

function channels(countMax: number, test: 'allowsChannel' | 'allowsChannelPattern'): Check {
  return (grant, args, budget) => {
    for (let at = 1; at < args.count && at <= countMax; at++) {
      if (!grant[test](args.bytes, args.start(at), args.end(at), budget)) return at;
    }
    return Verdict.allowed;
  };
}

/** Commands whose key specifications don't say what they touch. */
const SPECIAL_CHECKS = new Map<string, Check>([
  ['set', checkSet],
  [
    'keys',
    (grant, args, budget) => (namesLike(grant, args, 1, budget) ? Verdict.allowed : Verdict.otherKeysDenied),
  ],
  ['scan', checkScan],
  ['randomkey', allNames],
  ['client|tracking', checkTracking],
  ['flushall', allKeys(KeyUse.write)],
  ['flushdb', allKeys(KeyUse.write)],
  ['swapdb', allKeys(KeyUse.write)],
  ['monitor', allKeys(KeyUse.read)],
  ['slowlog|get', allKeys(KeyUse.read)],
  ['publish', channels(1, 'allowsChannel')],
  ['spublish', channels(1, 'allowsChannel')],
  ['subscribe', channels(Infinity, 'allowsChannel')],
  ['ssubscribe', channels(Infinity, 'allowsChannel')],
  ['psubscribe', channels(Infinity, 'allowsChannelPattern')],
]);
