/**
 * Blocking commands in generic calls, on one node over real state machines. The gateway's requeueing is faked here, and
 * sim/sdk/blocking.test.ts covers it.
 */
import { describe, expect, it } from 'vitest';
import { OPEN_DEFAULT_USER } from '../../../../../src/server/access/user-table.js';
import { STREAM_BLOCKING_CALLS_MAX } from '../../../../../src/server/api/grpc/limits.js';
import {
  ByteWriter,
  decodeUtf8,
  EMPTY_BYTES,
  traceParentFor,
} from '../../../../../src/foundation/base/index.js';
import { WireReader } from '../../../../../src/foundation/base/protobuf/index.js';
import { blockingCommandOf } from '../../../../../src/client/blocking/blocking-commands.js';
import { keyIndexesOf, listsAllKeys } from '../../../../../src/client/keys/command-keys.js';
import { READ_COMMANDS } from '../../../../../src/client/keys/read-commands.js';
import {
  CALL_OPERATION,
  decodeReply,
  OperationKind,
  UNARY_REQUESTS,
  type DecodedReply,
  type RequestHeader,
} from '../../../../../src/foundation/cache-codec/index.js';
import * as kv from '../../../../../src/shard/kv/index.js';
import * as protocol from '../../../../../src/shard/protocol/index.js';
import type { WriteListener } from '../../../../../src/foundation/ports/index.js';
import { batch, GrpcHarness, readResponses, utf8, type FakeMessageStream } from './grpc-harness.js';

function operationOf(line: string): { command: string; args: Uint8Array[] } {
  const [command = '', ...args] = line.split(' ');
  return { command, args: args.map(utf8) };
}

function textOf(reply: DecodedReply): string {
  if ('items' in reply) return reply.items.map(textOf).join(' ');
  if ('bytes' in reply) return decodeUtf8(reply.bytes);
  return 'number' in reply ? String(reply.number) : 'text' in reply ? reply.text : 'nil';
}

interface UnaryCall {
  /** The reply or the failure's code. Empty while the call is pending. */
  text: string;
  onWritten?: WriteListener | undefined;
  cancel: () => void;
}

class Harness extends GrpcHarness {
  begin(line: string, header: Partial<RequestHeader> = {}, deadlineMs = Infinity): UnaryCall {
    const call: UnaryCall = { text: '', cancel: () => undefined };
    const request = UNARY_REQUESTS.Call.encode({ ...operationOf(line), header: header as RequestHeader });
    call.cancel = this.handler.unary('Call', request, deadlineMs, (failure, response, onWritten) => {
      const reader = new WireReader().reset(response ?? EMPTY_BYTES);
      if (failure === null) reader.tag();
      Object.assign(call, { onWritten, text: failure?.code ?? textOf(decodeReply(reader.view())) });
    });
    return call;
  }

  run(...given: Parameters<Harness['begin']>): UnaryCall {
    const call = this.begin(...given);
    this.settle();
    return call;
  }

  /** Sends calls whose IDs count up from `firstId`. */
  send(
    stream: FakeMessageStream,
    lines: readonly string[],
    header: Partial<RequestHeader> = {},
    firstId = 1,
  ): void {
    const calls = lines.map((line) => CALL_OPERATION.encode(operationOf(line)));
    stream.handler?.onMessage(
      batch(
        (w) => calls.forEach((call, i) => w.ofShard(firstId + i, EMPTY_BYTES, OperationKind.call, call)),
        header,
      ),
    );
  }

  ask(...given: Parameters<Harness['send']>): void {
    this.send(...given);
    this.settle();
  }

  pass(ms: number): void {
    for (let left = ms; left > 0; left -= 50) {
      this.time.advance(50);
      this.settle();
    }
  }

  /** Pushes, and stops after the woken call's command has run but before its result is delivered. */
  pushUntilTried(line: string): void {
    this.begin(line);
    this.gateway.deliverAll();
    while (this.time.runTurn());
    expect(this.gateway.waiting).toHaveLength(1);
  }

  /** Wakes a call that is blocked on `q`, and delivers its result. Returns what becomes of the pop. */
  pop(): string[] {
    const fates: string[] = [];
    this.pushUntilTried('RPUSH q x');
    this.gateway.deliver(0, {
      acknowledge: () => fates.push('acknowledged'),
      requeue: () => fates.push('requeued'),
    });
    return fates;
  }

  elements(key: string): string {
    return this.run(`LRANGE ${key} 0 -1`).text;
  }
}

function resultsOf({ writes }: FakeMessageStream): string[] {
  return readResponses(writes).results.map(
    ({ id, error, value }) =>
      `${id}: ${error ?? (value === undefined ? 'confirmed' : textOf(decodeReply(Buffer.from(value, 'latin1'))))}`,
  );
}

const EXAMPLES = [
  ['BLPOP other q 60', 'RPUSH q x y', 'q x'],
  ['BRPOP q 60', 'RPUSH q x y', 'q y'],
  ['BLMOVE q target RIGHT LEFT 60', 'RPUSH q x y', 'y'],
  ['BRPOPLPUSH q target 60', 'RPUSH q x', 'x'],
  ['BLMPOP 60 2 other q LEFT COUNT 5', 'RPUSH q x y', 'q x y'],
  ['BZPOPMIN other q 60', 'ZADD q 1 x 2 y', 'q x 1'],
  ['BZPOPMAX q 60', 'ZADD q 1 x 2 y', 'q y 2'],
  ['BZMPOP 60 2 other q MAX', 'ZADD q 1 x 2 y', 'q y 2'],
  ['XREAD COUNT 1 BLOCK 60000 STREAMS other s $ $', 'XADD s 1-1 f v', 's 1-1 f v'],
  ['XREADGROUP GROUP block streams BLOCK 60000 NOACK STREAMS s >', 'XADD s 1-1 f v', 's 1-1 f v'],
] as const;

it.each(EXAMPLES)(
  '%s waits past the request timeout, and the wait is not part of its duration',
  (line, push, reply) => {
    for (const isUnary of [true, false]) {
      const h = new Harness();
      h.run('XGROUP CREATE s block $ MKSTREAM');
      const stream = h.open();
      const call = isUnary ? h.run(line) : null;
      if (!isUnary) h.ask(stream, [line]);
      h.pass(6000);
      expect([call?.text ?? '', resultsOf(stream)]).toEqual(['', []]);
      h.run(push);
      expect(call?.text ?? resultsOf(stream).join()).toBe(isUnary ? reply : `1: ${reply}`);
      expect([h.server.pendingCount, h.longestMs]).toEqual([0, 0]);
    }
  },
);

it('the SDK knows the keys, timeout and effect of every blocking command', () => {
  const known = EXAMPLES.map(([line]) => {
    const w = new ByteWriter();
    for (const word of line.split(' ')) protocol.putValue(w, utf8(word));
    const args = protocol.argumentsFrom(new protocol.EncodedArguments().read(w.buffer, 0, w.length), 1);
    const command = kv.COMMANDS[kv.findCommandIndex(args)] as kv.Command;
    const keys = command.keys.flatMap((spec) =>
      line.split(' ').slice(kv.firstKeyAt(spec, args), kv.lastKeyAt(spec, args) + 1),
    );
    const operation = operationOf(line);
    const blocking = blockingCommandOf(operation.command, operation.args);
    expect(blocking).toMatchObject({
      keys: keys.map(utf8),
      timeoutMs: command.waitOf?.(args)?.timeoutMs,
      effect: command.definition?.requeue === undefined ? (command.isWrite ? 'write' : 'read') : 'pop',
    });
    expect(blocking?.encode(60_000)).toEqual(CALL_OPERATION.encode({ ...operation, acceptsParts: true }));
    return command.name;
  });
  const all = kv.DATA_COMMAND_LIST.filter(({ flags }) => flags.includes('blocking')).map(({ name }) => name);
  expect(known.sort()).toEqual(all.sort());
});

it('the SDK finds the keys of every command', () => {
  const examples: Record<string, string[]> = {
    sort: ['k BY p STORE d'],
    georadius: ['k 1 2 3 m STORE d', 'k 1 2 3 m STOREDIST d'],
    georadiusbymember: ['k a 3 m STORE d', 'k a 3 m STOREDIST d'],
    xread: ['COUNT 1 STREAMS a b 0 0'],
    xreadgroup: ['GROUP streams c STREAMS a b 0 0'],
  };
  const all = kv.COMMANDS.flatMap((command) => [command, ...command.subcommands]);
  for (const { name, keys, id, flags } of all) {
    if (keys.length === 0 || flags.includes('blocking') || (id === 0 && !/^(eval|fcall)(_ro)?$/.test(name)))
      continue;
    for (const example of examples[name] ?? ['2 2 2 2 2 2 2 2']) {
      const words = `${name.replace('|', ' ')} ${example}`.split(' ');
      const w = new ByteWriter();
      for (const word of words) protocol.putValue(w, utf8(word));
      const args = protocol.argumentsFrom(new protocol.EncodedArguments().read(w.buffer, 0, w.length), 1);
      const expected: number[] = [];
      for (const spec of keys)
        for (let at = kv.firstKeyAt(spec, args); at <= kv.lastKeyAt(spec, args); at += spec.step)
          expected.push(at - 1);
      expect.soft(keyIndexesOf(words[0] as string, words.slice(1).map(utf8)) ?? [0], name).toEqual(expected);
    }
  }
});

it('the SDK knows which commands name all of the keys that they use', () => {
  const commands = kv.COMMANDS.filter(({ id, flags }) => id !== 0 && !flags.includes('blocking'));
  const unlisted = commands.filter(({ name }) => !listsAllKeys(name.split('|')[0] as string));
  expect(unlisted.filter(({ keys }) => keys.length > 0).map(({ name }) => name)).toEqual(['sort_ro']);
  const others = [
    ...commands.filter(({ keys }) => keys.length === 0).map(({ name }) => name),
    'eval',
    'fcall_ro',
    'newer',
  ];
  expect(others.filter(listsAllKeys)).toEqual([]);
});

it('the SDK knows which commands only read', () => {
  const reads = kv.COMMANDS.filter(({ id, keys, isWrite }) => id !== 0 && keys.length > 0 && !isWrite);
  expect(READ_COMMANDS).toEqual(new Set([...reads.map(({ name }) => name), 'eval_ro', 'fcall_ro']));
});

describe('a unary call', () => {
  it('ends at its own timeout with nil, and at a deadline with an error', () => {
    const h = new Harness();
    const calls = [
      h.run('BLPOP q 2'),
      h.run('BLPOP q 0', { deadlineMs: 2000 }),
      h.run('BLPOP q 0', {}, 2000),
    ];
    h.pass(2000);
    expect(calls.map(({ text }) => text)).toEqual(['nil', 'DEADLINE_EXCEEDED', 'DEADLINE_EXCEEDED']);
    h.run('RPUSH q x');
    expect(h.elements('q')).toBe('x');
  });

  it.each([true, false])('keeps its element only if the response is written: %s', (isWritten) => {
    const h = new Harness();
    const call = h.run('BLPOP q 0');
    const fates = h.pop();
    expect([call.text, fates]).toEqual(['q x', []]);
    call.onWritten?.(isWritten);
    expect(fates).toEqual([isWritten ? 'acknowledged' : 'requeued']);
  });

  it('leaves a running pop to the gateway if it is canceled', () => {
    const h = new Harness();
    const call = h.run('BLPOP q 0');
    h.pushUntilTried('RPUSH q x');
    call.cancel();
    expect([h.gateway.waiting, call.text, h.server.pendingCount]).toEqual([[], '', 0]);
  });

  it('cannot use a session unless its client can look it up', () => {
    const h = new Harness();
    const header = { session: 5, sequence: 1, sessionGrantedMs: h.gateway.nowMs };
    h.run('RPUSH q x');
    expect([h.run('BLPOP q 0', header).text, h.elements('q')]).toEqual(['INVALID_ARGUMENT', 'x']);
  });

  it('has its permissions checked again when it is woken', () => {
    const h = new Harness();
    const call = h.run('BLPOP q 0');
    h.access.setTable({ users: [{ ...OPEN_DEFAULT_USER, rules: ['~*', '+@all', '-blpop'] }], roles: [] });
    h.run('RPUSH q x');
    expect([call.text, h.elements('q')]).toEqual(['PERMISSION_DENIED', 'x']);
  });
});

describe('a stream', () => {
  it('starts a blocking call after its earlier operations, and runs later ones in the meantime', () => {
    const h = new Harness();
    const stream = h.open();
    h.send(stream, ['RPUSH q x', 'BLPOP q 0', 'BLPOP q 0', 'SET k v']);
    while (h.time.runTurn());
    expect(h.gateway.waiting).toHaveLength(2);
    h.settle();
    h.ask(stream, ['GET k'], {}, 5);
    expect(resultsOf(stream).sort()).toEqual(['1: 1', '2: q x', '4: OK', '5: v']);
  });

  it('Q3 records a denial after a wait under the ID of the blocking call, not of a later operation', () => {
    const h = new Harness();
    const stream = h.open();
    const id = 'a'.repeat(32);
    h.ask(stream, ['BLPOP q 0'], { traceParent: traceParentFor(id) });
    h.access.setTable({ users: [{ ...OPEN_DEFAULT_USER, rules: ['~*', '+@all', '-blpop'] }], roles: [] });
    h.ask(stream, ['RPUSH q x'], { traceParent: traceParentFor('b'.repeat(32)) }, 2);
    expect(h.auditFiles.lines.access).toMatchObject([{ result: 'PERMISSION_DENIED', correlationId: id }]);
    expect(h.log).toMatchObject([{ correlationId: id }]);
  });

  it.each([true, false])('keeps an element only if its result is written: %s', (isWritten) => {
    const h = new Harness();
    const stream = h.open(false);
    h.ask(stream, ['BLPOP q 0']);
    const fates = h.pop();
    h.settle();
    expect(fates).toEqual([]);
    if (isWritten) stream.drain();
    stream.close();
    expect(fates).toEqual([isWritten ? 'acknowledged' : 'requeued']);
  });

  it('requeues an element whose result is still in the response that is being built', () => {
    const h = new Harness();
    const stream = h.open();
    h.ask(stream, ['BLPOP q 0']);
    const fates = h.pop();
    stream.close();
    expect([fates, resultsOf(stream)]).toEqual([['requeued'], []]);
  });

  it.each([
    [{ confirmId: 1 }, ['acknowledged'], ['1: q x', '1: confirmed']],
    [{ cancelId: 1 }, ['requeued'], ['1: q x']],
    [{}, [], ['1: q x']],
  ])('holds a pop until the client confirms it or leaves: %o', (header, expected, results) => {
    const h = new Harness();
    const stream = h.open();
    h.ask(stream, ['BLPOP q 0'], { confirmsPops: true });
    const fates = h.pop();
    h.settle();
    h.ask(stream, [], header);
    expect([fates, resultsOf(stream)]).toEqual([expected, results]);
    stream.close();
    expect(fates).toEqual([expected[0] ?? 'requeued']);
  });

  it('takes no more elements while too many are unconfirmed, but runs other writes', () => {
    const h = new Harness({ outputBytesMax: 64 * 1024 });
    const stream = h.open();
    h.ask(stream, ['BLPOP q 0', 'BLPOP other 0'], { confirmsPops: true });
    h.pushUntilTried(`RPUSH q ${'x'.repeat(64 * 1024)}`);
    h.gateway.deliver(0, { acknowledge: () => undefined, requeue: () => undefined });
    h.settle();
    h.ask(stream, ['RPUSH other x y', 'RPOP other'], {}, 3);
    h.pass(1000);
    expect([resultsOf(stream).slice(1), h.elements('other')]).toEqual([['3: 2', '4: y'], 'x']);
    h.ask(stream, [], { confirmId: 1 });
    h.pass(1000);
    expect(resultsOf(stream).slice(3)).toEqual(['1: confirmed', '2: other x']);
  });

  it('cancels a call, whether it is waiting or popping', () => {
    const h = new Harness();
    const stream = h.open();
    h.ask(stream, ['BLPOP q 0', 'BLPOP q 0']);
    h.ask(stream, [], { cancelId: 1 });
    h.pushUntilTried('RPUSH q x');
    h.send(stream, [], { cancelId: 2 });
    expect(h.gateway.waiting).toEqual([]);
    h.settle();
    expect(resultsOf(stream)).toEqual(['1: nil', '2: OUTCOME_UNKNOWN']);
  });

  it('limits its blocking calls, and keeps reading', () => {
    const h = new Harness();
    const stream = h.open();
    h.ask(stream, Array<string>(STREAM_BLOCKING_CALLS_MAX + 1).fill('BLPOP q 0'));
    h.ask(stream, ['BLPOP q 0', 'EXISTS q']);
    expect(resultsOf(stream)).toEqual([
      `${STREAM_BLOCKING_CALLS_MAX + 1}: OVERLOADED`,
      '1: INVALID_ARGUMENT',
      '2: 0',
    ]);
  });
});

it.each([
  ['UNAVAILABLE', (h: Harness) => h.server.closeWhenIdle()],
  ['UNAUTHENTICATED', (h: Harness) => h.guard.end('the user was deleted')],
])('waits end with %s, but a move that is running gets its result', (code, end) => {
  const h = new Harness();
  const stream = h.open();
  h.ask(stream, ['BLPOP other 0', 'BLMOVE q {q}2 LEFT LEFT 0']);
  const call = h.run('BLPOP other 0');
  h.pushUntilTried('RPUSH q x');
  end(h);
  h.settle();
  expect([call.text, resultsOf(stream), stream.ended?.failure?.code]).toEqual([
    code,
    [`1: ${code}`, '2: x'],
    code,
  ]);
  expect(h.run('BLPOP other 0').text).toBe(code);
});

it('a node that shuts down lets a client confirm its pop', () => {
  const h = new Harness();
  const stream = h.open();
  h.ask(stream, ['BLPOP q 0'], { confirmsPops: true });
  const fates = h.pop();
  h.server.closeWhenIdle();
  h.settle();
  expect(stream.ended).toBeNull();
  h.ask(stream, [], { confirmId: 1 });
  expect([stream.ended?.failure?.code, fates]).toEqual(['UNAVAILABLE', ['acknowledged']]);
});
