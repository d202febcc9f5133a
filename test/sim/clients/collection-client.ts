/**
 * A simulated client that works on its own list, hash, set, sorted set and stream, and compares every reply with a
 * model (collection-model.ts). It sends commands individually, in transactions, in scripts, and in scripts that then
 * fail. Between commands, it scans a collection page by page.
 *
 * A write whose outcome is unknown may still be applied at any time, so the client then continues with new keys. At the
 * end, it reads all keys that it ever used. They must match the state either before or after that write.
 */
import type { Prng } from '../../../src/foundation/base/index.js';
import type { ByteStream } from '../../../src/foundation/ports/index.js';
import type { Marks } from '../checks/marks.js';
import type { Owner } from '../world/loop.js';
import { UnexpectedReply, type ClientWorld } from './clients.js';
import { canonical, CollectionModel, groupsOf, type Reply } from './collection-model.js';
import { encodeRequest, RespReplies, type RespReply } from './resp-replies.js';

type Words = readonly string[];

/** No other client uses this database. */
const DATABASE = '6';
/** Longer than a node's request timeout. */
const REPLY_TIMEOUT_MS = 4_000;
const THINK_MS_MAX = 15;
const AFTER_FAILURE_MS = 120;
/** Errors that guarantee that nothing was applied. */
const REJECTED =
  /^((TRYAGAIN|CLUSTERDOWN|LOADING|OOM|MISCONF|EXECABORT) |ERR the request exceeded its|ERR .*on purpose)/;
const CALL = 'return redis.call(unpack(ARGV))';
const CALL_AND_FAIL = "redis.call(unpack(ARGV)) error('on purpose')";
const MEMBERS = 300;

/**
 * Command templates. L, H, S, Z and X are keys, and a suffix of 2 names a second key of that type. m is a member, n and
 * i are numbers, and `*` repeats what follows it.
 */
const COMMANDS = `
  RPUSH L * m; LPUSH L * m; RPUSH L2 * m; LPOP L n; RPOP L; RPOPLPUSH L L2; RPOPLPUSH L2 L; LINSERT L AFTER m m; LREM L 0 m
  LTRIM L n -2; LTRIM L2 0 150; LINDEX L i; LRANGE L i i; LRANGE L2 0 -1; COPY L L2 REPLACE; DEL L2
  HSET H * m m; HSET H * m m; HDEL H * m; HINCRBY H count i; HMGET H m m m; HGETALL H; COPY H H2 REPLACE; HGETALL H2
  SADD S * m; SADD S2 * m; SREM S * m; SPOP S n; SMOVE S S2 m; SINTER S S2; SUNIONSTORE S S S2; SMEMBERS S; DEL S2
  ZADD Z * i m; ZADD Z * i m; ZINCRBY Z i m; ZREM Z * m; ZPOPMIN Z n; ZREMRANGEBYSCORE Z i i; ZRANK Z m
  ZRANGE Z 0 -1 WITHSCORES; COPY Z Z2 REPLACE; ZPOPMIN Z2 n
  XADD X auto m m; XADD X auto m m; XADD X auto m m; XADD X auto m m; XADD X IDMP p n auto m m; XDEL X id; XTRIM X MAXLEN n
  XDELEX X DELREF IDS 1 id; XACKDEL X g IDS 1 id; XNACK X g FAIL IDS 1 id; XCFGSET X IDMP-MAXSIZE n; INCREX X2 UBOUND n
  XREADGROUP GROUP g m COUNT 3 STREAMS X >; XACK X g id; XPENDING X g; XRANGE X - +`
  .trim()
  .split(/\s*[;\n]\s*/);
const READS_ALL =
  `LRANGE L 0 -1; LRANGE L2 0 -1; HGETALL H; HGETALL H2; SMEMBERS S; SMEMBERS S2; ZRANGE Z 0 -1 WITHSCORES;
  ZRANGE Z2 0 -1 WITHSCORES; XRANGE X - +; XPENDING X g`.split(/;\s+/);
const READ_ONLY = /^(LINDEX|LRANGE|HMGET|HGETALL|SINTER|SMEMBERS|ZRANK|ZRANGE|XPENDING|XRANGE|.SCAN)$/;

export class CollectionViolation extends Error {
  override readonly name = 'CollectionViolation';
}

/** Keys that share a hash tag. */
interface KeySet {
  readonly tag: string;
  readonly model: CollectionModel;
  /** The last writes, if their outcome is unknown. They were sent as one request. */
  inDoubt: readonly Words[];
}

interface Scan {
  readonly name: string;
  readonly key: string;
  cursor: string;
  /** The members that have existed since the scan began, and that the scan hasn't returned yet. */
  missing: string[];
}

interface Request {
  readonly commands: readonly Words[];
  /** Receives each command's reply, or null for a command that was rejected inside a transaction. */
  readonly onReplies: (replies: readonly ({ value: Reply } | null)[]) => void;
  readonly form: 'alone' | 'transaction' | 'script' | 'failing script';
}

export class SimCollectionClient {
  readonly owner: Owner;
  private isStopped = false;
  private stream: ByteStream | null = null;
  private cancelTimer = (): void => undefined;
  /** Null until the stream's group is created. */
  private keys: KeySet | null = null;
  private keySetCount = 0;
  /** The key sets that still need their final read. */
  private readonly unchecked: KeySet[] = [];
  private scan: Scan | null = null;
  private request: Request | null = null;
  private missingReplies = 0;

  constructor(
    private readonly world: ClientWorld,
    private readonly prng: Prng,
    private readonly marks: Marks,
    private readonly name: string,
    /** False if memory is too small for a stream, which can't go to the cold tier. */
    private readonly hasStreams: boolean,
  ) {
    this.owner = world.loop.owner();
  }

  get idle(): boolean {
    return this.isStopped && this.unchecked.length === 0 && this.request === null;
  }

  start(): void {
    const { world } = this;
    const parser = new RespReplies();
    let isSelected = false;
    const stream = world.connect(this.owner, this.prng.pick(world.addresses), {
      onData: (bytes) => {
        for (const reply of parser.push(bytes)) {
          if (this.stream !== stream) return;
          if (isSelected) this.onReply(reply);
          else if ((isSelected = reply.kind === 'status')) this.send();
          else this.reconnect();
        }
      },
      onDrain: () => undefined,
      onClose: () => {
        if (this.stream === stream) this.reconnect();
      },
    });
    this.stream = stream;
    stream.write(encodeRequest(['SELECT', DATABASE]));
    this.setTimer(REPLY_TIMEOUT_MS, () => this.reconnect());
  }

  stop(): void {
    this.isStopped = true;
  }

  private reconnect(): void {
    const { stream } = this;
    this.stream = null;
    stream?.destroy();
    this.onUnknownOutcome();
    if (!this.idle) this.setTimer(this.prng.between(20, 100), () => this.start());
  }

  private onUnknownOutcome(): void {
    const { request, keys } = this;
    this.request = null;
    if (request === null || keys === null || request.form === 'failing script') return;
    if (request.commands.every(([name = '']) => READ_ONLY.test(name))) return;
    keys.inDoubt = request.commands;
    this.keys = this.scan = null;
  }

  private setTimer(delayMs: number, run: () => void): void {
    this.cancelTimer();
    this.cancelTimer = this.world.loop.schedule(this.owner, delayMs, run);
  }

  private send(): void {
    if (this.idle) return this.cancelTimer();
    const request = (this.request = this.nextRequest());
    const { commands, form } = request;
    const [first = []] = commands;
    const script = ['EVAL', form === 'script' ? CALL : CALL_AND_FAIL, '1', this.keys?.tag ?? '', ...first];
    const sent =
      form === 'alone' ? commands : form === 'transaction' ? [['MULTI'], ...commands, ['EXEC']] : [script];
    this.missingReplies = sent.length;
    this.stream?.write(Buffer.concat(sent.map(encodeRequest)));
    this.setTimer(REPLY_TIMEOUT_MS, () => this.reconnect());
  }

  private onReply(reply: RespReply): void {
    const { request } = this;
    if (request === null) throw new UnexpectedReply(`no request for ${JSON.stringify(reply)}`);
    if (--this.missingReplies > 0) return;
    this.world.loop.note(`collections ${request.form} ${reply.kind}`);
    if (reply.kind === 'error' && reply.text.startsWith('OUTCOMEUNKNOWN ')) this.onUnknownOutcome();
    this.request = null;
    const valueIn = (each: RespReply): { value: Reply } | null => {
      if (each.kind !== 'error') return { value: plain(each) };
      if (REJECTED.test(each.text) || (each === reply && each.text.startsWith('OUTCOMEUNKNOWN ')))
        return null;
      throw new UnexpectedReply(`${shorten(request.commands.join(';'))} was answered by ${each.text}`);
    };
    const hasReply = valueIn(reply) !== null;
    if (hasReply && request.form === 'failing script') throw new UnexpectedReply('a script did not fail');
    if (hasReply)
      request.onReplies(
        (request.form === 'transaction' && reply.kind === 'array' ? reply.items : [reply]).map(valueIn),
      );
    const isQuick = hasReply || request.form === 'failing script';
    this.setTimer(isQuick ? this.prng.below(THINK_MS_MAX) : AFTER_FAILURE_MS, () => this.send());
  }

  // ---- requests ---------------------------------------------------------------------------------------------------------

  private nextRequest(): Request {
    const { keys, prng } = this;
    if (this.isStopped) return this.lastRead(this.unchecked[0] as KeySet);
    if (keys === null) return this.newKeys();
    if (prng.chance(0.1)) return this.nextPage(keys);
    const form = prng.pick(['alone', 'alone', 'alone', 'transaction', 'script', 'failing script'] as const);
    const commands = Array.from({ length: form === 'transaction' ? prng.between(1, 4) : 1 }, () =>
      this.wordsOf(prng.pick(this.usable(COMMANDS)), keys),
    );
    const onReplies: Request['onReplies'] = (replies) => {
      for (const [i, words] of commands.entries()) {
        const reply = replies[i];
        if (reply === null) continue;
        const difference = differenceOf(keys.model, words, reply?.value ?? null);
        if (difference !== null) throw new CollectionViolation(`${form}: ${difference}`);
        this.marks.hit('collection_checked');
        if (this.scan === null) continue;
        const members = new Set(keys.model.membersOf(this.scan.key));
        this.scan.missing = this.scan.missing.filter((member) => members.has(member));
      }
    };
    return { commands, form, onReplies };
  }

  private newKeys(): Request {
    const keys: KeySet = {
      tag: `{${this.name}.${this.keySetCount++}}`,
      model: new CollectionModel(),
      inDoubt: [],
    };
    const commands = [this.wordsOf(this.hasStreams ? 'XGROUP CREATE X g 0 MKSTREAM' : 'DEL L', keys)];
    return { commands, form: 'alone', onReplies: () => void this.unchecked.push((this.keys = keys)) };
  }

  private nextPage({ tag, model }: KeySet): Request {
    const type = this.prng.pick(['H', 'S', 'Z']);
    const scan = (this.scan ??= {
      name: `${type}SCAN`,
      key: tag + type,
      cursor: '0',
      missing: model.membersOf(tag + type),
    });
    const onReplies: Request['onReplies'] = ([reply]) => {
      const [cursor, page] = reply?.value as [string, string[]];
      const found = groupsOf(page, scan.name === 'SSCAN' ? 1 : 2).map(([member = '']) => member);
      const members = model.membersOf(scan.key);
      const invented = found.find((member) => !members.includes(member));
      if (invented !== undefined)
        throw new CollectionViolation(`${scan.name} ${scan.key} returned ${invented}`);
      scan.cursor = cursor;
      scan.missing = scan.missing.filter((member) => !found.includes(member));
      if (cursor !== '0') return this.marks.hit('collection_scan_continued');
      if (scan.missing.length > 0)
        throw new CollectionViolation(`${scan.name} ${scan.key} missed ${shorten(scan.missing.join())}`);
      this.scan = null;
    };
    return { commands: [[scan.name, scan.key, scan.cursor, 'COUNT', '40']], form: 'alone', onReplies };
  }

  private lastRead(keys: KeySet): Request {
    const { model, inDoubt } = keys;
    // For these commands, the server makes a choice that the model can't predict.
    const isOpen = ([name = '']: Words): boolean =>
      inDoubt.some(([other = '']) => /^(SPOP|XADD)$/.test(other) && other[0] === name[0]);
    const commands = this.usable(READS_ALL)
      .map((text) => this.wordsOf(text, keys))
      .filter((words) => !isOpen(words));
    const onReplies: Request['onReplies'] = (replies) => {
      // Any command in a transaction may have been rejected because memory was full.
      const differences = Array.from({ length: 2 ** inDoubt.length }, (_, applied) => {
        const possible = model.clone();
        for (const [i, words] of inDoubt.entries()) if (applied & (1 << i)) possible.run(words);
        return commands
          .map((words, i) => differenceOf(possible, words, replies[i]?.value ?? null))
          .find(Boolean);
      });
      if (differences.every(Boolean))
        throw new CollectionViolation(
          `at the end, with ${shorten(inDoubt.join(';')) || 'nothing'} in doubt: ${differences[0]}`,
        );
      this.unchecked.shift();
    };
    return { commands, form: 'transaction', onReplies };
  }

  private usable(templates: readonly string[]): string[] {
    return templates.filter((template) => this.hasStreams || !template.startsWith('X'));
  }

  private wordsOf(template: string, { tag, model }: KeySet): Words {
    const { prng } = this;
    const [head = '', repeated] = template.split(' * ');
    const times = repeated === undefined ? 0 : prng.chance(0.5) ? prng.between(40, 110) : prng.between(1, 3);
    return (head + ` ${repeated}`.repeat(times)).split(' ').map((word) => {
      if (/^[LHSZX]2?$/.test(word)) return tag + word;
      if (word === 'auto') return '*';
      if (word === 'id') return prng.pick([...model.streamIds, '1-1']);
      if (word === 'n') return String(prng.between(1, 20));
      if (word === 'i') return String(prng.between(-150, 150));
      if (word !== 'm') return word;
      const member = prng.below(MEMBERS);
      return String(member).padEnd(member % 60 === 0 ? 300 : 0, '.');
    });
  }
}

function plain(reply: RespReply): Reply {
  if (reply.kind === 'array' || reply.kind === 'push') return reply.items.map(plain);
  return reply.kind === 'int' ? reply.value : reply.text;
}

/** Runs the command in the model. Returns null if the model's reply is the same. */
function differenceOf(model: CollectionModel, words: Words, actual: Reply): string | null {
  // A script turns a null array into null.
  const [expected = '', found = ''] = [model.run(words, actual), actual].map((reply) =>
    /^(LPOP|XREADGROUP|XPENDING)$/.test(words[0] ?? '')
      ? canonical(words, reply).replaceAll('null', '[]')
      : canonical(words, reply),
  );
  return expected === found
    ? null
    : `${shorten(words.join(' '))} returned ${shorten(found)}, not ${shorten(expected)}`;
}

function shorten(text: string): string {
  return text.replace(/\.{9,}/g, '…').slice(0, 400);
}
