/**
 * Tells from the counters in INFO what a Redis server has done between two polls, and which keyspace notifications that
 * should have caused (docs/design/copies.md#notifications).
 */
import { COMMANDS } from '../../../shard/kv/index.js';
import { listOf, textOf, type RedisConnection } from './redis-connection.js';

/** The letters of `notify-keyspace-events`. `d` stands for every command that Quorate doesn't know. */
export type EventClass = '$' | 'l' | 's' | 'h' | 'z' | 't' | 'g' | 'e' | 'x' | 'd';
export type ValueType = 'string' | 'list' | 'set' | 'hash' | 'zset' | 'stream';
/** What must be compared after an unreported write: one type's values, which keys exist and their expiries, or all. */
export type Scope = ValueType | 'keys' | 'all';

export interface Writes {
  readonly eventClass: EventClass;
  readonly scope: Scope;
  readonly count: number;
  /** Whether each of them has sent a notification if the class is enabled. Others may have changed nothing. */
  readonly areCertain: boolean;
}

export interface Activity {
  /** False if the server hides its command statistics, so that only `changes` is known. */
  readonly isCounted: boolean;
  /** What the server's count of changes says. It is `unknown` if that is hidden, or was lowered by a save. */
  readonly changes: 'none' | 'some' | 'unknown';
  /** Empty if `changes` is `none`. Evictions are included, although they aren't changes. */
  readonly writes: readonly Writes[];
  /** Any key may have changed without a notification. */
  readonly isReplaced: boolean;
  /** A command has run that rarely changes a key, but can hide changes. */
  readonly mayHideChanges: boolean;
  /** A command has run that can change a stream's consumer groups or idempotent producers without a notification. */
  readonly usedGroups: boolean;
  readonly loadedLibraries: boolean;
  /** A command has run that counts as a change, but changes no key's contents. */
  readonly hasIdleChanges: boolean;
}

const namesOf = (text: string): ReadonlySet<string> => new Set(text.split(' '));
const REPLACING = namesOf('flushall flushdb swapdb sflush trimslots cluster|flushslot replicaof slaveof');
/**
 * CONFIG SET may have turned notifications off for a moment, and CONFIG RESETSTAT may have hidden other calls. Before
 * Redis 7, they have no counters of their own, so that can be missed.
 */
const HIDING = namesOf('debug config|set config|resetstat');
/**
 * These send no notification. The list comes from comparing DUMP before and after each of Redis 7.0's writes, and adds
 * later commands. For a stream without groups or producers, XCFGSET and XIDMPRECORD are copied with its next entry.
 */
const ONLY_GROUPS = namesOf('xreadgroup xack xclaim xautoclaim xnack xcfgset xidmprecord');
const GROUPS = new Set([...ONLY_GROUPS, 'xackdel', 'xdelex']);
const LIBRARIES = namesOf('function|load function|delete function|flush function|restore');
/** The first two change a HyperLogLog's cached count or encoding without a notification, but not its members. */
const IDLE = namesOf('pfcount pfdebug script script|load script|flush');
/** Commands that Quorate doesn't have, and that change no key. */
const HARMLESS = namesOf(
  'psync sync replconf failover module pfselftest waitaof commandlog hotkeys clusterscan',
);
const CERTAIN = namesOf(
  'setex psetex mset getset append incr decr incrby decrby incrbyfloat lpush rpush lset hset hmset hincrby hincrbyfloat',
);
/** Commands of another class whose only notifications are generic ones. */
const DELETING = namesOf('getdel getex delex delifeq migrate');
/** Generic commands that give a key a value. */
const COPYING = namesOf('rename renamenx copy move restore restore-asking');
/** These delete their destination if the result is empty, which is a generic event. */
const STORING = /^(bitop|sort|georadius|georadiusbymember|.*store)$/;
const TYPES: readonly (readonly [category: string, EventClass, ValueType])[] = [
  ['string', '$', 'string'],
  ['bitmap', '$', 'string'],
  ['hyperloglog', '$', 'string'],
  // SORT also has the categories of sets, and stores a list.
  ['list', 'l', 'list'],
  ['set', 's', 'set'],
  ['hash', 'h', 'hash'],
  ['sortedset', 'z', 'zset'],
  ['geo', 'z', 'zset'],
  ['stream', 't', 'stream'],
];
const KNOWN = new Map(
  COMMANDS.flatMap((each) => [each, ...each.subcommands]).map((each) => [each.name, each]),
);

type Effect = readonly [EventClass, Scope];
const DELETION: Effect = ['g', 'keys'];

interface Counters {
  /** The successful calls of each command. */
  readonly calls: ReadonlyMap<string, number>;
  readonly evictions: number;
  readonly expiries: number;
  /** The count of changes, just before and just after the other counters were read. */
  readonly changesBefore: Changes;
  readonly changesAfter: Changes;
}

interface Changes {
  /** NaN if the server hides it. */
  readonly count: number;
  /** Changes with each save, which lowers the count. */
  readonly save: string;
  /** Whether the server is known to count them. Some services always report 0. */
  readonly isKept: boolean;
}

export class ServerActivity {
  private last: Counters | null = null;
  private countsChanges = false;
  private readonly effects = new Map<string, readonly Effect[]>();

  constructor(private readonly connection: RedisConnection) {}

  /** Returns the activity since the previous call. The first call reports none. */
  async poll(): Promise<Activity> {
    const now = await this.readCounters();
    const last = this.last ?? { ...now, changesBefore: now.changesAfter };
    this.last = now;
    this.countsChanges ||= now.changesAfter.isKept;
    const growth = now.changesAfter.count - last.changesBefore.count;
    const isComparable = this.countsChanges && now.changesAfter.save === last.changesBefore.save;
    const changes = !isComparable || !(growth >= 0) ? 'unknown' : growth === 0 ? 'none' : 'some';

    const called = new Map<string, number>();
    for (const [name, count] of now.calls) {
      const before = last.calls.get(name) ?? 0;
      if (count !== before && count > 0) called.set(name, count > before ? count - before : count);
    }
    const wasCalled = (names: ReadonlySet<string>): boolean => !names.isDisjointFrom(called);
    const wasReset = [...last.calls].some(([name, count]) => (now.calls.get(name) ?? 0) < count);
    const writes: Writes[] = [];
    for (const [name, count] of changes === 'none' ? [] : called)
      for (const [eventClass, scope] of await this.effectsOf(name))
        writes.push({ eventClass, scope, count, areCertain: CERTAIN.has(name) });
    // A write with an expiry in the past deletes its key, which Valkey reports only as an expiry.
    if (now.expiries > last.expiries && writes.length > 0)
      writes.push({ eventClass: 'x', scope: 'keys', count: now.expiries - last.expiries, areCertain: false });
    // A client can't delete an evicted key anymore, so its copy would stay after an invalidation.
    if (now.evictions > last.evictions)
      writes.push({
        eventClass: 'e',
        scope: 'keys',
        count: now.evictions - last.evictions,
        areCertain: true,
      });
    return {
      isCounted: now.calls.size > 0,
      changes,
      writes,
      isReplaced: wasCalled(REPLACING),
      mayHideChanges: wasReset || wasCalled(HIDING),
      usedGroups: wasCalled(GROUPS),
      loadedLibraries: wasCalled(LIBRARIES),
      hasIdleChanges: wasCalled(IDLE),
    };
  }

  private async readCounters(): Promise<Counters> {
    const { connection } = this;
    const readChanges = async (): Promise<Changes> => {
      const info = await connection.info('persistence');
      const save = `${info.get('rdb_last_save_time')} ${info.get('rdb_saves')}`;
      const count = Number(info.get('rdb_changes_since_last_save'));
      return { count, save, isKept: count > 0 || Number(info.get('rdb_saves')) > 0 };
    };
    const changesBefore = await readChanges();
    const lines = await connection.info('commandstats');
    const stats = await connection.info('stats');
    const [evictions = 0, expiries = 0] = ['evicted_keys', 'expired_keys'].map(
      (name) => Number(stats.get(name)) || 0,
    );
    const calls = new Map(
      Array.from(lines, ([name, line]): [string, number] => {
        const field = (pattern: RegExp): number => Number(pattern.exec(line)?.[1] ?? 0);
        return [name.replace('cmdstat_', ''), field(/\bcalls=(\d+)/) - field(/failed_calls=(\d+)/)];
      }),
    );
    return { calls, evictions, expiries, changesBefore, changesAfter: await readChanges() };
  }

  private async effectsOf(name: string): Promise<readonly Effect[]> {
    const effects = this.effects.get(name) ?? knownEffectsOf(name) ?? (await this.askEffectsOf(name));
    this.effects.set(name, effects);
    return effects;
  }

  /** An unknown command counts as a write, unless the server says that it is none. */
  private async askEffectsOf(name: string): Promise<readonly Effect[]> {
    const [, , flags] = listOf(listOf(await this.connection.callIfAllowed('COMMAND', 'INFO', name))[0]);
    return flags === undefined || listOf(flags).map(textOf).includes('write') ? [['d', 'all']] : [];
  }
}

/** Whether a client may have changed a key or a library. */
export function hasWrites(activity: Activity): boolean {
  if (activity.changes === 'none') return false;
  const { isCounted, writes, isReplaced, mayHideChanges, usedGroups, loadedLibraries } = activity;
  const isWritten = writes.some(({ eventClass }) => eventClass !== 'e');
  return !isCounted || isWritten || isReplaced || mayHideChanges || usedGroups || loadedLibraries;
}

function knownEffectsOf(name: string): readonly Effect[] | null {
  const [container = ''] = name.split('|');
  if ([REPLACING, ONLY_GROUPS, LIBRARIES, IDLE].some((names) => names.has(name)) || HARMLESS.has(container))
    return [];
  if (DELETING.has(name)) return [DELETION];
  if (COPYING.has(name)) return [['g', 'all']];
  // Before Redis 7, subcommands have no counters of their own.
  if (container === 'xgroup') return [['t', 'stream']];
  const command = KNOWN.get(name) ?? KNOWN.get(container);
  if (command === undefined) return null;
  if (!command.flags.includes('write')) return [];
  const [, ...effect] = TYPES.find(([category]) => command.categories.includes(category)) ?? [
    '',
    ...DELETION,
  ];
  return STORING.test(name) ? [effect, DELETION] : [effect];
}
