/**
 * A user's permissions: the user's ACL rules (server/access/user-rules.ts), compiled so that a check allocates nothing.
 *
 * Each request has a `MatchBudget`, which limits its pattern matching work. Once that budget is spent, no key or
 * channel matches a pattern, so the checks deny access.
 *
 * Replicas use this code to check the commands that scripts run, so changing the meaning of a rule requires a new
 * cluster version. This file is a separate entry point, so that the CLI can use it without loading the state machine.
 */
import {
  EMPTY_BYTES,
  encodeUtf8,
  equalBytes,
  Glob,
  hashBytes,
  isLinkPrefix,
  MatchBudget,
  type LinkOwner,
} from '../../../foundation/base/index.js';

/** Something that a rule can allow: a command, or a subcommand as `command|name`, with its ACL categories. */
export interface Action {
  readonly name: string;
  readonly categories: readonly string[];
}

export const isCommandRule = (rule: string): boolean => /^[+-]/.test(rule);
export const isKeyRule = (rule: string): boolean => /^(%[RW]+)?~/i.test(rule);
export const isChannelRule = (rule: string): boolean => rule.startsWith('&');

/**
 * Bit flags for how a command uses a key. With `none`, the command reads only the key's metadata. Any key rule that
 * matches the key allows such a command, even a read-only or write-only rule.
 */
export const KeyUse = { none: 0, read: 1, write: 2, both: 3 } as const;

interface KeyPattern {
  readonly uses: number;
  readonly glob: Glob;
  /** If the pattern is a literal prefix followed by `*`, that prefix. */
  readonly prefix: string | undefined;
  /** The pattern up to its first special character, with which every matching key starts. */
  readonly head: string;
  readonly isLiteral: boolean;
}

/** A grant that allows none of these commands counts as read-only. */
const COMMON_WRITES: readonly Action[] = [
  ['set', 'string', 'slow'],
  ['incr', 'string', 'fast'],
  ['hset', 'hash', 'fast'],
  ['lpush', 'list', 'fast'],
  ['rpush', 'list', 'fast'],
  ['sadd', 'set', 'fast'],
  ['zadd', 'sortedset', 'fast'],
  ['xadd', 'stream', 'fast'],
  ['del', 'keyspace', 'slow'],
].map(([name = '', ...categories]) => ({ name, categories: ['write', ...categories] }));

/** One list of rules: a user's own rules, a role, or a selector (Redis' term for an extra list in parentheses). */
export class Grant {
  private readonly commandRules: readonly string[];
  private readonly keys: readonly KeyPattern[];
  private readonly channelPatterns: readonly Uint8Array[];
  private readonly hasAllChannels: boolean;
  private readonly channels: readonly Glob[];

  constructor(rules: readonly string[]) {
    this.commandRules = rules.filter(isCommandRule);
    this.keys = rules.filter(isKeyRule).map(keyPatternOf);
    this.channelPatterns = rules.filter(isChannelRule).map((rule) => encodeUtf8(rule.slice(1)));
    this.hasAllChannels = rules.includes('&*');
    this.channels = this.channelPatterns.map((pattern) => new Glob(pattern));
  }

  get allowsEverything(): boolean {
    const hasAllCommands =
      this.commandRules.includes('+@all') && this.commandRules.every((rule) => rule.startsWith('+'));
    return hasAllCommands && this.allowsAllKeys(KeyUse.both) && this.hasAllChannels;
  }

  allowsAction(action: Action): boolean {
    return this.commandRules[this.lastRuleFor(action)]?.startsWith('+') ?? false;
  }

  /** The first arguments with which an otherwise denied command is allowed, by rules such as `+select|0`. */
  firstArgumentsOf(action: Action): string[] {
    const prefix = `+${action.name}|`;
    const later = this.commandRules.slice(this.lastRuleFor(action) + 1);
    return later.filter((rule) => rule.startsWith(prefix)).map((rule) => rule.slice(prefix.length));
  }

  private lastRuleFor({ name, categories }: Action): number {
    const names = ['@all', name, name.split('|')[0], ...categories.map((category) => `@${category}`)];
    return this.commandRules.findLastIndex((rule) => names.includes(rule.slice(1)));
  }

  allowsKey(uses: number, bytes: Uint8Array, start: number, end: number, budget: MatchBudget): boolean {
    if (budget.isSpent) return false;
    for (const key of this.keys) {
      if ((key.uses & uses) !== uses) budget.steps++;
      else if (budget.matches(key.glob, bytes, start, end)) return true;
    }
    return false;
  }

  /**
   * Whether the grant allows every key that starts with these bytes. The bytes may also be a glob pattern, in which
   * case true means that the grant allows every key that matches the pattern.
   */
  allowsKeysLike(
    uses: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    budget = new MatchBudget(),
  ): boolean {
    for (const key of this.keys) {
      if (key.prefix === undefined || (key.uses & uses) !== uses) budget.steps++;
      else if (budget.matches(key.glob, bytes, start, end)) return true;
    }
    return false;
  }

  /** Whether the grant may allow some key with this prefix. A pattern counts as if it ended at its first wildcard. */
  mayAllowKeysWith(prefix: string): boolean {
    return this.keys.some(
      ({ head, isLiteral }) => head.startsWith(prefix) || (!isLiteral && prefix.startsWith(head)),
    );
  }

  /** The prefixes whose keys the grant allows writing. */
  writablePrefixes(): string[] {
    if (!COMMON_WRITES.some((action) => this.allowsAction(action))) return [];
    return this.keys.flatMap(({ uses, prefix }) => ((uses & KeyUse.write) === 0 ? [] : (prefix ?? [])));
  }

  allowsAllKeys(uses: number): boolean {
    return this.allowsKeysLike(uses, EMPTY_BYTES, 0, 0);
  }

  allowsChannel(bytes: Uint8Array, start: number, end: number, budget: MatchBudget): boolean {
    for (const glob of this.channels) if (budget.matches(glob, bytes, start, end)) return true;
    return false;
  }

  /** As in Redis, a subscription to a pattern needs a rule with the same pattern. */
  allowsChannelPattern(bytes: Uint8Array, start: number, end: number, budget: MatchBudget): boolean {
    if (this.hasAllChannels) return true;
    for (const pattern of this.channelPatterns) {
      budget.steps += pattern.length === end - start ? 1 + pattern.length : 1;
      if (!budget.isSpent && equalBytes(bytes, pattern, start, end)) return true;
    }
    return false;
  }
}

function keyPatternOf(rule: string): KeyPattern {
  const pattern = rule.slice(rule.indexOf('~') + 1);
  const uses = rule.startsWith('%R') ? KeyUse.read : rule.startsWith('%W') ? KeyUse.write : KeyUse.both;
  const [head = ''] = pattern.split(/[*?[\\]/, 1);
  const prefix = pattern === `${head}*` ? head : undefined;
  return { uses, glob: new Glob(encodeUtf8(pattern)), prefix, head, isLiteral: pattern === head };
}

/** A grant that allows a command, either with any arguments (null) or only with one first argument, in lowercase. */
interface CommandGrant {
  readonly grant: Grant;
  readonly firstArgument: string | null;
}

/** All of a user's grants. A command may run if a single grant allows both the command and all of its keys. */
export class Permissions {
  readonly allowsEverything: boolean;
  /** One line per grant, with its rules separated by spaces. */
  readonly text: string;
  readonly encodedText: Uint8Array;
  private readonly grants: readonly Grant[];
  private readonly grantsByAction = new Map<string, readonly Grant[]>();
  private readonly grantsByCommand = new Map<string, readonly CommandGrant[]>();
  private owner: LinkOwner | null = null;

  constructor(ruleLists: readonly (readonly string[])[]) {
    this.grants = ruleLists.map((rules) => new Grant(rules));
    this.allowsEverything = this.grants.some((grant) => grant.allowsEverything);
    this.text = ruleLists.map((rules) => rules.join(' ')).join('\n');
    this.encodedText = encodeUtf8(this.text);
  }

  static parse(text: string): Permissions {
    return new Permissions(text.split('\n').map((line) => line.split(' ')));
  }

  /** Which keys may be placed automatically for this user. */
  get linkOwner(): LinkOwner {
    return (this.owner ??= linkOwnerOf(this.grants));
  }

  /** The grants that allow the action on at least some keys. */
  grantsFor(action: Action): readonly Grant[] {
    return this.grantsByAction.get(action.name) ?? this.findGrants(action);
  }

  /** Like `grantsFor`, but includes the grants that depend on the first argument. */
  commandGrantsFor(action: Action): readonly CommandGrant[] {
    return this.grantsByCommand.get(action.name) ?? this.findCommandGrants(action);
  }

  allows(action: Action): boolean {
    return this.grantsFor(action).length > 0;
  }

  allowsOnKey(
    action: Action,
    uses: number,
    bytes: Uint8Array,
    start: number,
    end: number,
    budget = new MatchBudget(),
  ): boolean {
    for (const grant of this.grantsFor(action))
      if (grant.allowsKey(uses, bytes, start, end, budget)) return true;
    return false;
  }

  private findCommandGrants(action: Action): readonly CommandGrant[] {
    const grants = this.grants.flatMap((grant) =>
      (grant.allowsAction(action) ? [null] : grant.firstArgumentsOf(action)).map((firstArgument) => ({
        grant,
        firstArgument,
      })),
    );
    this.grantsByCommand.set(action.name, grants);
    return grants;
  }

  private findGrants(action: Action): readonly Grant[] {
    const grants = this.grants.filter((grant) => grant.allowsAction(action));
    this.grantsByAction.set(action.name, grants);
    return grants;
  }
}

function linkOwnerOf(grants: readonly Grant[]): LinkOwner {
  const ownedPrefixes = [...new Set(grants.flatMap((grant) => grant.writablePrefixes()))]
    .filter(isLinkPrefix)
    .sort((a, b) => (a < b ? -1 : 1));
  if (ownedPrefixes[0] === '') return { owner: 0, ownedPrefixes: [''] };
  return { owner: hashBytes(encodeUtf8(ownedPrefixes.join('\n'))) >>> 0 || 1, ownedPrefixes };
}
