/** Computes Redis' replies to commands on the five collection types in the simplest way, with arrays, Maps and Sets. */

/** A RESP2 reply. A null array is represented as an empty array. */
export type Reply = string | number | null | readonly Reply[];

interface Stream {
  entries: [id: string, fields: string[]][];
  lastId: string;
  /** The state of the stream's only group: the last delivered id, and the consumers of the pending entries. */
  deliveredId: string;
  pending: Map<string, string>;
}

/** Commands whose replies are unordered, with the number of consecutive elements that form one item. */
const UNORDERED: Readonly<Record<string, number>> = { HGETALL: 2, SMEMBERS: 1, SINTER: 1, SPOP: 1 };

/** Normalizes the reply to this command for comparison. */
export function canonical([name = '']: readonly string[], reply: Reply): string {
  const width = UNORDERED[name];
  if (width === undefined || !Array.isArray(reply)) return JSON.stringify(reply);
  return JSON.stringify(groupsOf(reply, width).map(String).sort());
}

export function groupsOf<T>(items: readonly T[], width: number): T[][] {
  return Array.from({ length: items.length / width }, (_, i) => items.slice(i * width, (i + 1) * width));
}

function slice<T>(items: readonly T[], first: string, last: string): T[] {
  const [from, to] = [Number(first), Number(last)].map((index) => (index < 0 ? items.length + index : index));
  return items.filter((_, i) => i >= (from as number) && i <= (to as number));
}

function isAfter(id: string, other: string): boolean {
  const [[ms = 0, sequence = 0], [otherMs = 0, otherSequence = 0]] = [
    id.split('-').map(Number),
    other.split('-').map(Number),
  ];
  return ms > otherMs || (ms === otherMs && sequence > otherSequence);
}

/** Each key is used with one type, and an absent key is an empty collection. */
export class CollectionModel {
  private values = new Map<string, unknown>();

  clone(): CollectionModel {
    const copy = new CollectionModel();
    copy.values = structuredClone(this.values);
    return copy;
  }

  /** The fields of a hash, or the members of a set or sorted set. */
  membersOf(key: string): string[] {
    return [...((this.values.get(key) as Map<string, unknown> | undefined)?.keys() ?? [])];
  }

  /**
   * Runs a command and returns its reply. Where the server may choose, the model validates and adopts the server's
   * reply, `actual`.
   */
  run(words: readonly string[], actual: Reply = null): Reply {
    const [name = '', key = '', ...args] = words;
    if (name === 'DEL' || name === 'COPY') {
      const exists = [...((this.values.get(key) as Iterable<unknown> | undefined) ?? [])].length > 0;
      if (name === 'DEL') this.values.delete(key);
      else if (exists) this.values.set(args[0] as string, structuredClone(this.values.get(key)));
      return Number(exists);
    }
    if (name === 'INCREX') {
      const counter = this.valueOf(key, { value: 0 });
      return counter.value < Number(args[1]) ? [++counter.value, 1] : [counter.value, 0];
    }
    if (name.startsWith('H')) return this.onHash(name, key, args);
    if (name.startsWith('S')) return this.onSet(name, key, args, actual);
    if (name.startsWith('Z')) return this.onSortedSet(name, key, args);
    return name.startsWith('X') ? this.onStream(words, actual) : this.onList(name, key, args);
  }

  private valueOf<T>(key: string, empty: T): T {
    if (!this.values.has(key)) this.values.set(key, empty);
    return this.values.get(key) as T;
  }

  private onList(name: string, key: string, args: readonly string[]): Reply {
    const list = this.valueOf<string[]>(key, []);
    const [a = '', b = '', c = ''] = args;
    switch (name) {
      case 'LPUSH':
        return list.unshift(...args.toReversed());
      case 'RPUSH':
        return list.push(...args);
      case 'LPOP':
        return list.splice(0, Number(a));
      case 'RPOP':
        return list.pop() ?? null;
      case 'RPOPLPUSH': {
        const element = list.pop();
        if (element !== undefined) this.valueOf<string[]>(a, []).unshift(element);
        return element ?? null;
      }
      case 'LINSERT':
        if (!list.includes(b)) return list.length === 0 ? 0 : -1;
        list.splice(list.indexOf(b) + (a === 'AFTER' ? 1 : 0), 0, c);
        return list.length;
      case 'LREM':
        this.values.set(
          key,
          list.filter((element) => element !== b),
        );
        return list.filter((element) => element === b).length;
      case 'LTRIM':
        this.values.set(key, slice(list, a, b));
        return 'OK';
      case 'LINDEX':
        return list.at(Number(a)) ?? null;
      case 'LRANGE':
        return slice(list, a, b);
      default:
        throw new Error(`the model lacks ${name}`);
    }
  }

  private onHash(name: string, key: string, args: readonly string[]): Reply {
    const hash = this.valueOf(key, new Map<string, string>());
    const { size } = hash;
    const [a = '', b = ''] = args;
    switch (name) {
      case 'HSET':
        for (const [field = '', value = ''] of groupsOf(args, 2)) hash.set(field, value);
        return hash.size - size;
      case 'HDEL':
        return args.filter((field) => hash.delete(field)).length;
      case 'HINCRBY':
        return Number(hash.set(a, String(Number(hash.get(a) ?? 0) + Number(b))).get(a));
      case 'HMGET':
        return args.map((field) => hash.get(field) ?? null);
      case 'HGETALL':
        return [...hash].flat();
      default:
        throw new Error(`the model lacks ${name}`);
    }
  }

  private onSet(name: string, key: string, args: readonly string[], actual: Reply): Reply {
    const setOf = (other: string): Set<string> => this.valueOf(other, new Set<string>());
    const set = setOf(key);
    const { size } = set;
    const [a = '', b = ''] = args;
    switch (name) {
      case 'SADD':
        for (const member of args) set.add(member);
        return set.size - size;
      case 'SREM':
        return args.filter((member) => set.delete(member)).length;
      case 'SPOP': {
        const chosen = Array.isArray(actual) ? actual.map(String).filter((member) => set.has(member)) : [];
        return [...new Set([...chosen, ...set])].slice(0, Number(a)).filter((member) => set.delete(member));
      }
      case 'SMOVE':
        return set.delete(b) ? Number(setOf(a).add(b).has(b)) : 0;
      case 'SINTER':
        return [...set].filter((member) => setOf(a).has(member));
      case 'SUNIONSTORE':
        this.values.set(key, new Set([...setOf(a), ...setOf(b)]));
        return setOf(key).size;
      case 'SMEMBERS':
        return [...set];
      default:
        throw new Error(`the model lacks ${name}`);
    }
  }

  private onSortedSet(name: string, key: string, args: readonly string[]): Reply {
    const scores = this.valueOf(key, new Map<string, number>());
    const sorted = [...scores].sort(([x, xScore], [y, yScore]) => xScore - yScore || (x < y ? -1 : 1));
    const [a = '', b = ''] = args;
    switch (name) {
      case 'ZADD':
        for (const [score, member = ''] of groupsOf(args, 2)) scores.set(member, Number(score));
        return scores.size - sorted.length;
      case 'ZINCRBY':
        return String(scores.set(b, (scores.get(b) ?? 0) + Number(a)).get(b));
      case 'ZREM':
        return args.filter((member) => scores.delete(member)).length;
      case 'ZPOPMIN':
        return sorted
          .slice(0, Number(a))
          .filter(([member]) => scores.delete(member))
          .flat()
          .map(String);
      case 'ZREMRANGEBYSCORE':
        return sorted.filter(
          ([member, score]) => score >= Number(a) && score <= Number(b) && scores.delete(member),
        ).length;
      case 'ZRANK':
        return scores.has(a) ? sorted.findIndex(([member]) => member === a) : null;
      case 'ZRANGE':
        return slice(sorted, a, b).flat().map(String);
      default:
        throw new Error(`the model lacks ${name}`);
    }
  }

  /** There is one stream, whose group exists before any other command. */
  private onStream(words: readonly string[], actual: Reply): Reply {
    const stream = this.valueOf<Stream>('stream', {
      entries: [],
      lastId: '0-0',
      deliveredId: '0-0',
      pending: new Map(),
    });
    const { entries, pending } = stream;
    const [name, , a = '', b = '', , count] = words;
    const last = words.at(-1) as string;
    switch (name) {
      case 'XADD': {
        if (a === 'IDMP') {
          // The server may have forgotten the message, but otherwise it must return the ID that the message got last.
          const ids = this.valueOf('messages', new Map<string | undefined, Reply>());
          if (ids.get(words[4]) !== actual) ids.set(words[4], this.onStream(words.toSpliced(2, 3), actual));
          return ids.get(words[4]) as Reply;
        }
        const [ms = 0, sequence = 0] = stream.lastId.split('-').map(Number);
        const isChosen = a === '*' && typeof actual === 'string' && isAfter(actual, stream.lastId);
        stream.lastId = isChosen ? actual : `${ms}-${sequence + 1}`;
        entries.push([stream.lastId, words.slice(3)]);
        return stream.lastId;
      }
      case 'XDEL':
        stream.entries = entries.filter(([id]) => id !== a);
        return entries.length - stream.entries.length;
      case 'XDELEX':
      case 'XACKDEL':
        if (!pending.delete(last) && name === 'XACKDEL') return [-1];
        stream.entries = entries.filter(([id]) => id !== last);
        return [name === 'XACKDEL' || stream.entries.length < entries.length ? 1 : -1];
      case 'XNACK':
        if (pending.has(last)) pending.set(last, '');
        return Number(pending.has(last));
      case 'XCFGSET':
        return 'OK';
      case 'XTRIM':
        return entries.splice(0, entries.length - Number(b)).length;
      case 'XREADGROUP': {
        const read = entries.filter(([id]) => isAfter(id, stream.deliveredId)).slice(0, Number(count));
        for (const [id] of read) pending.set((stream.deliveredId = id), b);
        return read.length === 0 ? [] : [[words.at(-2) as string, read]];
      }
      case 'XACK':
        return Number(pending.delete(b));
      case 'XPENDING': {
        const [ids, consumers] = [[...pending.keys()], [...pending.values()].filter((one) => one !== '')];
        const counts = [...new Set(consumers)]
          .sort()
          .map((one) => [one, String(consumers.filter((each) => each === one).length)]);
        return [ids.length, ids[0] ?? null, ids.at(-1) ?? null, counts];
      }
      case 'XRANGE':
        return [...entries];
      default:
        throw new Error(`the model lacks ${name}`);
    }
  }

  /** The ids of the stream's entries, and of its pending entries. */
  get streamIds(): string[] {
    const stream = this.values.get('stream') as Stream | undefined;
    return [...(stream?.entries.map(([id]) => id) ?? []), ...(stream?.pending.keys() ?? [])];
  }
}
