/** The generic call behaves like the Redis listener for every registered command. */
import path from 'node:path';
import { loadSync, type ServiceDefinition } from '@grpc/proto-loader';
import { describe, expect, it } from 'vitest';
import { OPEN_DEFAULT_USER } from '../../../../../src/server/access/user-table.js';
import { ByteWriter, reasonFromNumber, slotOfKey } from '../../../../../src/foundation/base/index.js';
import { WireReader, WireWriter } from '../../../../../src/foundation/base/protobuf/index.js';
import {
  CALL_OPERATION,
  decodeReply,
  MalformedMessage,
  OperationKind,
  PipelineResponseReader,
  ReplyListTag,
  ReplyTag,
  UNARY_REQUESTS,
  type DecodedReply,
  type RequestHeader,
} from '../../../../../src/foundation/cache-codec/index.js';
import { formatDouble } from '../../../../../src/shard/compute/index.js';
import * as kv from '../../../../../src/shard/kv/index.js';
import * as protocol from '../../../../../src/shard/protocol/index.js';
import { expectEqual } from '../../../../support/expect-equal.js';
import { freeAllTables } from '../../../../support/table-memory.js';
import { KvGateway } from '../resp/kv-gateway.js';
import { loadRecordings, words } from '../resp/recordings.js';
import { multibulk, RespHarness } from '../resp/resp-harness.js';
import { batch, GrpcHarness, utf8 } from './grpc-harness.js';

const bytesOf = (text: string): Uint8Array => new Uint8Array(Buffer.from(text, 'latin1'));
const operationOf = ([command = '', ...args]: readonly string[]) => ({ command, args: args.map(bytesOf) });

/** Stands for the reply to a command that blocks. It is what the command would return at its timeout. */
const BLOCKED = '_\r\n';

function toResp3(reply: DecodedReply): string {
  if ('items' in reply) {
    const { type, items } = reply;
    const head = type === 'map' ? `%${items.length / 2}` : `${type === 'set' ? '~' : '*'}${items.length}`;
    return `${head}\r\n${items.map(toResp3).join('')}`;
  }
  if ('text' in reply) return `${reply.type === 'error' ? '-' : '+'}${reply.text}\r\n`;
  if ('number' in reply)
    return reply.type === 'double' ? `,${formatDouble(Number(reply.number))}\r\n` : `:${reply.number}\r\n`;
  if (reply.type === 'nil') return '_\r\n';
  return `$${reply.bytes.length}\r\n${Buffer.from(reply.bytes).toString('latin1')}\r\n`;
}

function replyIn(response: Uint8Array): string {
  const reader = new WireReader().reset(response);
  reader.tag();
  return toResp3(decodeReply(reader.view()));
}

/**
 * Returns the reply in RESP3. A failure becomes an error with its message, prefixed by its reason if `withReason` is
 * set.
 */
function call(
  harness: GrpcHarness,
  line: string | readonly string[],
  { header = {} as Partial<RequestHeader>, database = 0, withReason = true } = {},
): string {
  const operation = operationOf(typeof line === 'string' ? words(line) : line);
  const request = UNARY_REQUESTS.Call.encode({ ...operation, header: header as RequestHeader, database });
  const { failure, response, replies, cancel } = harness.call('Call', request);
  if (replies === 0) {
    cancel();
    return BLOCKED;
  }
  if (failure === null) return replyIn(response);
  return withReason ? `${failure.code}: ${failure.message}` : `-${failure.message}\r\n`;
}

/** Sends one operation on a new stream. */
function stream(
  harness: GrpcHarness,
  key: string,
  body: string | Uint8Array,
  session?: Partial<RequestHeader>,
): string {
  const client = harness.open();
  const bytes = typeof body === 'string' ? CALL_OPERATION.encode(operationOf(words(body))) : body;
  client.handler?.onMessage(
    batch((w) => {
      if (session !== undefined) w.inSession(1, 1);
      w.ofShard(7, utf8(key), OperationKind.call, bytes);
    }, session),
  );
  harness.settle();
  const r = new PipelineResponseReader().reset(client.writes[0] as Uint8Array);
  expect([r.nextResult(), r.id, client.ended]).toEqual([true, 7, null]);
  if (r.errorReason !== 0) return `${reasonFromNumber(r.errorReason)}: ${r.error.message}`;
  return r.valueStart === r.valueEnd
    ? `key at ${r.number}`
    : toResp3(decodeReply(r.bytes.subarray(r.valueStart, r.valueEnd)));
}

function sessionOf({ gateway }: GrpcHarness): Partial<RequestHeader> {
  return { session: 5, sessionGrantedMs: gateway.nowMs };
}

function restrict({ access }: GrpcHarness | RespHarness, rules: string): void {
  access.setTable({ users: [{ ...OPEN_DEFAULT_USER, rules: rules.split(' ') }], roles: [] });
}

function argumentsOf(line: readonly string[]): protocol.Arguments {
  const w = new ByteWriter();
  for (const word of line) protocol.putValue(w, bytesOf(word));
  return protocol.argumentsFrom(new protocol.EncodedArguments().read(w.buffer, 0, w.length), 1);
}

describe('every command with keys', () => {
  const COMMANDS = kv.DATA_COMMAND_LIST.filter(
    ({ keys, definition }) => keys.length > 0 && !definition?.isInternal,
  );
  const commandOf = (line: readonly string[]): kv.Command | undefined => {
    const args = argumentsOf(line);
    const command = kv.COMMANDS[kv.findCommandIndex(args)]?.resolve(args);
    return COMMANDS.find((each) => each === command);
  };
  /** A blocking command is compared with its form in a transaction, which returns at once. */
  const askAtOnce = (
    server: RespHarness,
    client: ReturnType<RespHarness['connect']>,
    line: readonly string[],
  ): string => {
    if (!commandOf(line)?.flags.includes('blocking')) return server.ask(client, multibulk(...line));
    const [, queued = '', executed = ''] = [['MULTI'], line, ['EXEC']].map((each) =>
      server.ask(client, multibulk(...each)),
    );
    return queued === '+QUEUED\r\n' ? executed.slice('*1\r\n'.length) : queued;
  };
  /** Raw bytes, and the commands other than SELECT that change the state of a connection, are left out. */
  const SKIPPED = /^(>>|> (multi|hello|.?subscribe|client|reset|quit|monitor|auth)\b)/i;
  /** Examples for commands that have no recording. */
  const UNRECORDED = ['SET k v', 'DIGEST k', 'DELEX k IFEQ w', 'MOVE k 1', 'DELIFEQ k v'];
  const scripts = [
    ...loadRecordings().map(({ exchanges }) =>
      exchanges
        .filter(({ line }) => !SKIPPED.test(line))
        .map(({ line, reply }) => ({ line: words(line.slice(2)), reply })),
    ),
    UNRECORDED.map((line) => ({ line: words(line), reply: '' })),
  ];
  const examples = new Map<kv.Command | undefined, string[]>();
  for (const { line, reply } of scripts.flat()) {
    const command = commandOf(line);
    if (!reply.startsWith('-') && line.length > (examples.get(command)?.length ?? 0))
      examples.set(command, line);
  }
  examples.delete(undefined);

  it('has an example in the recordings', () => {
    expect(COMMANDS.filter((command) => !examples.has(command)).map(({ name }) => name)).toEqual([]);
  });

  it('gives the same reply as to a Redis client', () => {
    for (const script of scripts) {
      const [reference, beside] = [
        new RespHarness({}, new KvGateway(1)),
        new RespHarness({}, new KvGateway(1)),
      ];
      const [client, besideClient] = [reference.connect(), beside.connect()];
      const harness = new GrpcHarness({}, beside.gateway);
      reference.ask(client, multibulk('HELLO', '3'));
      let database = 0;
      for (const { line } of script) {
        let expected = askAtOnce(reference, client, line);
        // A Reply holds a coordinate as a number, without the extra digits of its text.
        if (/^geo/i.test(line[0] ?? ''))
          expected = expected.replace(/(?<=\n,)[-.\d]+/g, (text) => formatDouble(Number(text)));
        if (/^select$/i.test(line[0] ?? '') && expected === '+OK\r\n') database = Number(line[1]);
        if (commandOf(line) === undefined) beside.ask(besideClient, multibulk(...line));
        else expectEqual([line, call(harness, line, { database, withReason: false })], [line, expected]);
      }
      expect(harness.gateway.stateHash(1)).toBe(reference.gateway.stateHash(1));
    }
  });

  it('needs the same permissions for the key in each position, and is logged the same way', () => {
    for (const [command, example] of examples) {
      const positions = (command as kv.Command).keys.flatMap((spec) => {
        const [first, last] = [
          kv.firstKeyAt(spec, argumentsOf(example)),
          kv.lastKeyAt(spec, argumentsOf(example)),
        ];
        return example
          .map((_, at) => at)
          .filter((at) => at >= first && at <= last && (at - first) % spec.step === 0);
      });
      for (const position of positions) {
        const line = example.map((word, at) =>
          at === position ? 'secret' : positions.includes(at) ? `ok${at}` : word,
        );
        const denials = ['+@all ~ok*', '+@all ~ok* %R~secret', '+@all ~ok* %W~secret', '+ping ~*'].map(
          (rules) => {
            const [reference, harness] = [
              new RespHarness({}, new KvGateway(1)),
              new GrpcHarness({}, new KvGateway(1)),
            ];
            restrict(reference, rules);
            restrict(harness, rules);
            const client = reference.connect();
            reference.ask(client, multibulk('HELLO', '3'));
            const expected = reference.ask(client, multibulk(...line)) || BLOCKED;
            expect([line, rules, call(harness, line, { withReason: false })]).toEqual([
              line,
              rules,
              expected,
            ]);
            const logOf = ({ access }: GrpcHarness | RespHarness) =>
              access.aclLog.newest(9).map(({ reason, object, user }) => [reason, object, user]);
            expect(logOf(harness)).toEqual(logOf(reference));
            return expected.startsWith('-NOPERM') && harness.gateway.submitted === 0;
          },
        );
        expect([line, denials[0], denials[3]]).toEqual([line, true, true]);
        freeAllTables();
      }
    }
  });
});

it('has a reply for each type of result, which a generated client can read', () => {
  const result = new ByteWriter();
  protocol.putArray(result, 7);
  protocol.putInt(result, -(2n ** 63n));
  protocol.putNullArray(result);
  protocol.putString(result, '');
  protocol.putErrorText(result, 'ERR caf\xc3\xa9');
  protocol.putSet(result, 0);
  protocol.putDouble(result, -Infinity);
  protocol.putMap(result, 1);
  protocol.putText(result, 'field');
  protocol.putDouble(result, 0.1);
  const harness = new GrpcHarness();
  let response: Uint8Array = new Uint8Array(0);
  const request = UNARY_REQUESTS.Call.encode(operationOf(['GET', 'k']));
  harness.handler.unary('Call', request, Infinity, (_, bytes) => void (response = bytes as Uint8Array));
  harness.gateway.waiting = harness.gateway.waiting.map((each) => ({ ...each, result: result.take() }));
  harness.settle();

  expect(replyIn(response)).toBe(
    '*7\r\n:-9223372036854775808\r\n_\r\n$0\r\n\r\n-ERR café\r\n~0\r\n,-inf\r\n%1\r\n+field\r\n,0.1\r\n',
  );
  const proto = loadSync('quorate/v1/cache.proto', {
    includeDirs: [path.resolve('proto')],
    longs: String,
    bytes: String,
  });
  const method = (proto['quorate.v1.Cache'] as ServiceDefinition)['Call'];
  const items = [
    { integer: '-9223372036854775808' },
    { nil: true },
    { value: '' },
    { error: 'ERR café' },
    { set: {} },
    { real: -Infinity },
    { map: { entries: [{ key: { status: 'field' }, value: { real: 0.1 } }] } },
  ];
  expect(method?.responseDeserialize(Buffer.from(response))).toEqual({ reply: { array: { items } } });
});

it('refuses to decode a reply that is nested too deeply or has no type', () => {
  let reply = Uint8Array.of(ReplyTag.nil, 1);
  for (let depth = 0; depth < 100; depth++) {
    for (const tag of [ReplyListTag.items, ReplyTag.array]) {
      const w = new WireWriter(16);
      w.u8(tag);
      w.delimited(reply);
      reply = Uint8Array.from(w.view());
    }
  }
  expect(() => decodeReply(reply)).toThrow(MalformedMessage);
  expect(() => decodeReply(new Uint8Array(0))).toThrow(MalformedMessage);
});

it.for<[readonly string[], RegExp]>([
  [[], /^INVALID_ARGUMENT: ERR unknown command ''/],
  [
    ['x'.repeat(100_000), '\xff'],
    /^INVALID_ARGUMENT: ERR unknown command 'x{128}', with args beginning with: '�' $/,
  ],
  [['get-with-meta', 'k'], /unknown command/],
  [['GET'], /wrong number of arguments for 'get'/],
  [['MSET', 'a', '1', 'b'], /wrong number of arguments for 'mset'/],
  [['OBJECT'], /wrong number of arguments for 'object'/],
  [['OBJECT', 'nope', 'k'], /unknown subcommand 'nope'/],
  [['OBJECT', 'HELP'], /use a Redis client/],
  [['FLUSHALL'], /'flushall' use the scan or clear operation/],
  [['MULTI'], /'multi' use the transaction operation/],
  [['EVALSHA', 'abc', '1', 'k'], /'evalsha' use a Redis client/],
  [['EVAL', 'return 1', '2', 'k'], /^INVALID_ARGUMENT: ERR Number of keys can't be greater/],
  [['EVAL', 'return (', '0'], /^INVALID_ARGUMENT: ERR Error compiling script/],
  [['EVAL', 'return 1', '1', 'k'.repeat(65_536)], /^TOO_LARGE: ERR key/],
  [['EVAL_RO', '#!lua\nreturn 1', '0'], /^INVALID_ARGUMENT: ERR Can not execute a script with write flag/],
  [['CONFIG', 'SET', 'a', 'b'], /'config\|set' use a Redis client/],
  [['GET', 'k'.repeat(65_536)], /^TOO_LARGE: ERR key/],
  [['SET', 'k', 'v'.repeat(1001)], /^TOO_LARGE: ERR value is longer than 1000/],
  [['SETRANGE', 'k', '1000', 'v'], /^TOO_LARGE: ERR string exceeds/],
  [['GETRANGE', 'k', '0', '1'.repeat(70_000)], /^TOO_LARGE: ERR value is longer/],
  [['DEL', ...Array<string>(4).fill('k'.repeat(60_000))], /^TOO_LARGE: ERR command is longer/],
  [['DEL', ...Array<string>(70_000).fill('')], /^INVALID_ARGUMENT: malformed request: more than 65536 items/],
])('submits nothing for invalid request %#', ([line, expected]) => {
  const harness = new GrpcHarness({ valueBytesMax: 1000, commandBytesMax: 200_000 });
  expect(call(harness, line)).toMatch(expected);
  expect(harness.gateway.submitted).toBe(0);
});

it('needs SELECT permission for another database, and reports cluster failures as failures', () => {
  const harness = new GrpcHarness({}, new KvGateway(1));
  restrict(harness, '+@all -select ~*');
  expect(call(harness, 'GET k', { database: 1 })).toMatch(/^PERMISSION_DENIED/);
  expect(call(harness, 'GET k', { database: 16 })).toMatch(/^INVALID_ARGUMENT/);
  harness.gateway.failing.set(1, { reason: 'READ_ONLY', message: 'maintenance' });
  expect(call(harness, 'APPEND k v')).toBe('READ_ONLY: maintenance');
});

it('is audited, counted, listed as slow, and known to `quorate explain`', () => {
  const harness = new GrpcHarness({}, new KvGateway(1));
  restrict(harness, '+@all ~pay* ~other');
  harness.access.audit.setRules([{ prefix: 'pay', user: '', oneIn: 1 }]);
  harness.isSlow = true;
  call(harness, 'MSET pay1 a other b pay2 c');
  stream(harness, '', 'MGET other pay3');
  stream(harness, 'pay1', 'INCR pay1');
  call(harness, 'GETDEL other');
  call(harness, 'RENAME pay1 secret');
  harness.access.audit.flush(() => undefined);
  harness.settle();
  const { data, access } = harness.auditFiles.lines;
  expect([...data, ...access.slice(-1)]).toMatchObject([
    { action: 'mset', details: ['pay1', 'pay2'], result: 'ok' },
    { action: 'mget', details: ['pay3'], result: 'ok' },
    { action: 'incr', details: ['pay1'], result: 'INVALID_ARGUMENT' },
    { action: 'rename', details: ['secret'], result: 'PERMISSION_DENIED' },
  ]);
  expect(harness.slowOperations.slice(0, 4)).toEqual([
    'mset pay1',
    'mget other',
    'incr pay1',
    'getdel other',
  ]);
  expect(harness.access.deletions.find(utf8('other'), 0)).toMatchObject([
    { command: 'getdel', protocol: 'grpc' },
  ]);
  expect(harness.counter('requests_total', { operation: 'call', protocol: 'grpc', outcome: 'error' })).toBe(
    1,
  );
  expect([harness.counter('cache_put_total'), harness.counter('cache_get_misses_total')]).toEqual([3, 1]);
});

describe('in a session', () => {
  it('applies a write once, even across a leader change, and ignores the session for a read', () => {
    const harness = new GrpcHarness();
    const session = sessionOf(harness);
    const header = { ...session, sequence: 1 };
    expect(call(harness, 'APPEND k ab', { header })).toBe(':2\r\n');
    harness.gateway.changeLeader(harness.gateway.shardOf(slotOfKey(utf8('k'))));
    expect(call(harness, 'APPEND k ab', { header })).toBe(':2\r\n');
    expect(stream(harness, 'k', 'APPEND k ab', session)).toBe(':2\r\n');
    expect(call(harness, 'GET k', { header })).toBe('$2\r\nab\r\n');
    expect(stream(harness, 'k', 'GET k', session)).toBe('$2\r\nab\r\n');
  });

  it('returns the full reply to a retried write', () => {
    const harness = new GrpcHarness();
    call(harness, `SET k ${'v'.repeat(40)}`);
    expect(stream(harness, 'k', 'GETSET k new', sessionOf(harness))).toMatch(/^\$40/);
    call(harness, 'SET k newer');
    expect(stream(harness, 'k', 'GETSET k new', sessionOf(harness))).toMatch(/^\$40/);
    expect(call(harness, 'GET k')).toBe('$5\r\nnewer\r\n');
  });

  it('runs nothing on a stream unless the operation names the first key', () => {
    const harness = new GrpcHarness();
    expect(stream(harness, 'NOT', 'BITOP NOT {t}a {t}b')).toBe('key at 2');
    expect(stream(harness, '', 'BITOP NOT {t}a {t}b', sessionOf(harness))).toBe('key at 2');
    expect(stream(harness, 'k', Uint8Array.of(0x1a, 9))).toMatch(/^INVALID_ARGUMENT: malformed operation/);
    expect(harness.gateway.submitted).toBe(0);
    expect(stream(harness, '{t}a', 'BITOP NOT {t}a {t}b', sessionOf(harness))).toBe(':0\r\n');
  });
});

it('sends the reply to a write even if it exceeds the message size limit', () => {
  const harness = new GrpcHarness({ grpcMessageBytesMax: 4096 });
  for (const send of [(line: string) => call(harness, line), (line: string) => stream(harness, 'k', line)]) {
    send('SETRANGE k 5000 x');
    expect(send('GET k')).toMatch(/^TOO_LARGE/);
    expect(send('GETDEL k')).toBe(`$5001\r\n${'\0'.repeat(5000)}x\r\n`);
    expect(send('GET k')).toBe('_\r\n');
  }
});

it('a command with keys in several shards is atomic, and a write of that kind has no session', () => {
  const harness = new GrpcHarness();
  const header = { session: 7, sessionGrantedMs: harness.gateway.nowMs };
  const inSession = { header: { ...header, sequence: 1 } };
  expect(call(harness, 'MSET a 1 b 2', inSession)).toMatch(/^SEVERAL_SHARDS: .*without a session/);
  expect(stream(harness, 'a', 'MSET a 1 b 2', header)).toMatch(/^SEVERAL_SHARDS/);
  expect(call(harness, 'EXISTS a b', inSession)).toBe(':0\r\n');
  expect(call(harness, 'MSET a 1 b 2')).toBe('+OK\r\n');
  expect(stream(harness, 'a', 'RENAME a c')).toBe('+OK\r\n');
  expect(call(harness, 'MGET a b c')).toBe('*3\r\n_\r\n$1\r\n2\r\n$1\r\n1\r\n');
  expect(harness.gateway.atomicCount).toBe(4);
});

describe('a script', () => {
  it.each([
    'return nil',
    "return {1, -2, 2^60, 'a\\r\\nb', '', {}, {ok='fine'}, {err='ERR nested'}, {{3}}}",
    'return {{double=1.5}, {double=-1/0}, {map={a={1}}}, {set={b=true}}}',
    "return redis.error_reply('CUSTOM failed')",
    "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('INCR', KEYS[1])",
    "return redis.call('NOPE')",
  ])('gives the same reply as to a Redis client: %s', (script) => {
    const reference = new RespHarness();
    const client = reference.connect();
    reference.ask(client, multibulk('HELLO', '3'));
    for (const name of ['EVAL', 'EVAL_RO']) {
      const line = [name, script, '1', 'k', '41'];
      expect(call(new GrpcHarness(), line)).toBe(reference.ask(client, multibulk(...line)));
    }
  });

  it('returns the types that a Reply lacks as in RESP2, and cuts off deep nesting', () => {
    const run = (script: string): string => call(new GrpcHarness(), ['EVAL', script, '0']);
    expect(
      run(
        "redis.setresp(3) return {true, false, {big_number='12'}, {verbatim_string={format='txt', string='v'}}}",
      ),
    ).toBe('*4\r\n:1\r\n:0\r\n$2\r\n12\r\n$1\r\nv\r\n');
    expect(run("local t = {'x', {map={a=1}}} for i = 1, 40 do t = {t} end return {t, 7}")).toBe(
      `*2\r\n${'*1\r\n'.repeat(31)}-ERR the reply is nested more than 32 levels deep\r\n:7\r\n`,
    );
  });

  it("obeys scripts.enabled and the user's permissions, also inside the script", () => {
    const harness = new GrpcHarness();
    restrict(harness, '+@all -del ~ok*');
    expect(call(harness, ['EVAL', 'return 1', '1', 'secret'])).toMatch(/^PERMISSION_DENIED/);
    expect(call(harness, ['EVAL', "return redis.call('DEL', KEYS[1])", '1', 'ok'])).toMatch(
      /^-ERR ACL failure in script/,
    );
    harness.scriptsEnabled = false;
    expect(call(harness, ['EVAL', 'return 1', '1', 'ok'])).toMatch(/^REJECTED: ERR scripts are disabled/);
  });

  it('runs once in a session', () => {
    const harness = new GrpcHarness();
    const body = CALL_OPERATION.encode(
      operationOf(['EVAL', "return {redis.call('INCR', KEYS[1])}", '1', 'n']),
    );
    const replies = [1, 2].map(() => stream(harness, 'n', body, sessionOf(harness)));
    expect([...replies, call(harness, 'GET n')]).toEqual(['*1\r\n:1\r\n', '*1\r\n:1\r\n', '$1\r\n1\r\n']);
  });
});
