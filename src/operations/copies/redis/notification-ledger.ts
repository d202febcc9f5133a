/**
 * Holds a Redis server's keyspace notifications against the writes that it has counted, because a managed service
 * hides which classes of notifications are enabled (docs/design/copies.md#notifications).
 *
 * A write that changes nothing sends no notification. So a class that has been heard and then stays *silent* proves
 * nothing either way, and its next notification clears the doubt. Any other write without a notification is *missed*.
 */
import type { Activity, EventClass, Scope } from './server-activity.js';

const CLASSES_OF_EVENTS: readonly (readonly [RegExp, EventClass | null])[] = [
  [/^(new|keymiss|overwritten|type_changed)$/, null],
  [/^(del|expire|persist|(rename|move|copy)_(from|to)|restore)$/, 'g'],
  [/^(set|setrange|setbit|append|incrby|incrbyfloat|pfadd)$/, '$'],
  [/^([lr](push|pop)|linsert|lset|lrem|ltrim|sortstore)$/, 'l'],
  [/^(sadd|srem|spop|s(inter|union|diff)store)$/, 's'],
  [/^h(set|incrby|incrbyfloat|del|expire|expired|persist)$/, 'h'],
  [/^(z(add|incr|rem|rembyscore|rembyrank|rembylex|popmin|popmax|\w+store)|geo\w+store)$/, 'z'],
  [/^x(add|del|trim|setid|group-\w+)$/, 't'],
  [/^evicted$/, 'e'],
  [/^expired$/, 'x'],
];
/** Notifications that no client's write has caused. */
const OWN_EVENTS = new Set(['expired', 'hexpired', 'evicted', 'keymiss']);
const EVENT_NAMES_MAX = 1000;

interface Silence {
  readonly sinceMs: number;
  readonly scopes: Set<Scope>;
}

export class NotificationLedger {
  /** What may differ because notifications were missed. */
  readonly missed = new Set<Scope>();
  private readonly silent = new Map<EventClass, Silence>();
  /** The classes that have been heard, and that no later write has shown to be off. */
  private readonly heard = new Set<EventClass>();
  /** The classes that have had missed writes. */
  private readonly doubted = new Set<EventClass>();
  /** The notifications since the last `settle`, and those of the interval before it. */
  private counts = new Map<EventClass | null, number>();
  private earlierCounts = new Map<EventClass | null, number>();
  private readonly classes = new Map<string, EventClass | null>();

  /** `setting` is the server's `notify-keyspace-events`, or null if it hides that. */
  constructor(private readonly setting: string | null) {}

  /** Whether the setting is known to enable all notifications. */
  get isEnabled(): boolean {
    return this.enables('A');
  }

  /** Counts a notification. Returns whether a client's write has caused it. */
  hear(event: string): boolean {
    let eventClass = this.classes.get(event);
    if (eventClass === undefined) {
      const [, found = 'd'] = CLASSES_OF_EVENTS.find(([pattern]) => pattern.test(event)) ?? [];
      eventClass = found;
      if (this.classes.size < EVENT_NAMES_MAX) this.classes.set(event, found);
    }
    this.counts.set(eventClass, (this.counts.get(eventClass) ?? 0) + 1);
    return !OWN_EVENTS.has(event);
  }

  /**
   * Call this once all notifications for the activity have arrived. Returns whether they account for all of it.
   *
   * The counters are read a little before the notifications are complete. So a write of this interval may have had its
   * notification counted in the previous one.
   */
  settle(activity: Activity, nowMs: number): boolean {
    const { counts, earlierCounts } = this;
    [this.earlierCounts, this.counts] = [counts, new Map()];
    const countOf = (eventClass: EventClass): number =>
      (counts.get(eventClass) ?? 0) + (earlierCounts.get(eventClass) ?? 0);
    // The server has changed something, and nothing at all was heard.
    const isMute =
      activity.changes === 'some' &&
      counts.size + earlierCounts.size === 0 &&
      !(activity.usedGroups || activity.loadedLibraries || activity.hasIdleChanges);
    let isAccounted = true;
    const provenOff = new Set<EventClass>();
    const miss = (scope: Scope): void => {
      this.missed.add(scope);
      isAccounted = false;
    };
    if (activity.isCounted ? isMute && activity.writes.length === 0 : activity.changes !== 'none')
      miss('all');

    for (const [eventClass, writes] of Map.groupBy(activity.writes, (each) => each.eventClass)) {
      if (this.enables(eventClass)) continue;
      const count = countOf(eventClass);
      const sum = (some: typeof writes): number => some.reduce((total, each) => total + each.count, 0);
      const isProvenOff =
        this.setting !== null || isMute || count < sum(writes.filter((each) => each.areCertain));
      if (isProvenOff) {
        provenOff.add(eventClass);
        this.heard.delete(eventClass);
        for (const scope of this.silent.get(eventClass)?.scopes ?? []) miss(scope);
      }
      // A class that seemed to be off may have been enabled after some of these writes.
      const countMin = this.doubted.has(eventClass) ? sum(writes) : 1;
      if (isProvenOff || (!this.heard.has(eventClass) && count < countMin)) {
        this.doubted.add(eventClass);
        for (const { scope } of writes) miss(scope);
      } else if (count === 0) {
        const { scopes } = this.silent.getOrInsert(eventClass, { sinceMs: nowMs, scopes: new Set() });
        for (const { scope } of writes) scopes.add(scope);
        isAccounted = false;
      }
    }
    for (const eventClass of counts.keys()) {
      if (eventClass === null || provenOff.has(eventClass)) continue;
      this.heard.add(eventClass);
      this.silent.delete(eventClass);
    }
    return isAccounted;
  }

  /** What may differ: the missed writes, and those of the classes that have been silent since this time or longer. */
  doubtsSince(silentSinceMs: number): Set<Scope> {
    const silences = this.silent.values().filter(({ sinceMs }) => sinceMs <= silentSinceMs);
    return new Set([...this.missed, ...silences.flatMap(({ scopes }) => scopes)]);
  }

  /** Call this when a comparison of these scopes begins. */
  onCompared(compared: ReadonlySet<Scope>): void {
    const isCompared = (scope: Scope): boolean => compared.has('all') || compared.has(scope);
    for (const scope of this.missed) if (isCompared(scope)) this.missed.delete(scope);
    for (const [eventClass, { scopes }] of this.silent)
      if (scopes.values().every(isCompared)) this.silent.delete(eventClass);
  }

  private enables(eventClass: EventClass | 'A'): boolean {
    const { setting } = this;
    return (
      setting !== null && /[KE]/.test(setting) && (setting.includes('A') || setting.includes(eventClass))
    );
  }
}

/** Names the scopes for a user, as in "compare the lists and hashes". */
export function scopesText(scopes: ReadonlySet<Scope>): string {
  if (scopes.has('all')) return 'all values';
  const names = { keys: "keys' names and TTLs", hash: 'hashes', zset: 'sorted sets' } as Record<
    Scope,
    string
  >;
  return `the ${new Intl.ListFormat('en').format([...scopes].map((scope) => names[scope] ?? `${scope}s`))}`;
}
