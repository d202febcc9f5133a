/** A server's log: components, expiring levels, hidden keys, human-readable lines, and request logs and traces. */
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';

import { createSystemEntropy, createTracer, systemTimers } from '../../../src/adapters/index.js';
import {
  COMMANDS_MAX,
  createPinoLogger,
  LEASE_MS,
  RequestLog,
  textOfLine,
  LINES_PER_SECOND_MAX,
  type PinoLoggerOptions,
  type ServerLogger,
} from '../../../src/adapters/telemetry/logging.js';
import { encodeUtf8, MetricsRegistry, must } from '../../../src/foundation/base/index.js';
import type { Clock, LogFields, Tracer } from '../../../src/foundation/ports/index.js';

const TRACE_ID = 'a'.repeat(32);

class Log {
  nowMs = 0;
  readonly logger: ServerLogger;
  readonly requests: RequestLog;
  readonly tracer: Tracer;
  private readonly file: string;

  constructor(options: Partial<PinoLoggerOptions> = {}) {
    const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-log-'));
    this.file = path.join(directory, 'log');
    const descriptor = openSync(this.file, 'w');
    onTestFinished(() => {
      closeSync(descriptor);
      rmSync(directory, { recursive: true });
    });
    const clock: Clock = { monoMs: () => this.nowMs, wallMs: () => this.nowMs };
    const logger = (this.logger = createPinoLogger({ level: 'info', descriptor, clock, ...options }));
    const watcher = (this.requests = new RequestLog(logger, clock));
    const deps = { clock, logger, watcher, timers: systemTimers, entropy: createSystemEntropy() };
    this.tracer = createTracer(
      { sampleRatio: 1 },
      { ...deps, requestsPerSecondMax: 10, metrics: new MetricsRegistry(), exportSpans: null },
    );
  }

  text(): string {
    return readFileSync(this.file, 'utf8');
  }

  lines(): LogFields[] {
    return this.text()
      .split('\n')
      .slice(0, -1)
      .map((line) => JSON.parse(line) as LogFields);
  }

  /** Returns whether the request was traced. */
  request(client: string, traceParent = ''): boolean {
    const span = this.tracer.beginRequest('resp', 'set', traceParent, client);
    span?.setKey(encodeUtf8('user:1'));
    span?.record('fsync', 1, 3);
    span?.end();
    return span !== null;
  }
}

describe('the log', () => {
  it('Q1 has a per-component level until it expires', () => {
    const log = new Log({ format: 'auto' });
    const raft = log.logger.child({ component: 'raft' }).child({ group: 1 });
    log.logger.setLevel('raft', 'debug', 1000);
    for (log.nowMs of [999, 1000]) {
      raft.debug('of raft', { atMs: log.nowMs });
      log.logger.debug('of the node');
    }
    log.logger.info('usual');
    expect(log.lines()).toMatchObject([
      { component: 'raft', group: 1, atMs: 999 },
      { component: 'node', event: 'usual' },
    ]);
    expect(log.logger.levels()).toContainEqual({ component: 'raft', level: 'info', endsInMs: 0 });
  });

  it.each([
    [{}, '(hidden)'],
    [{ keys: 'prefix' }, 'user:(hidden)'],
    [{ keys: 'show' }, 'user:1:cart'],
  ] as const)('Q2 with %o shows a key as %s, including in the recent lines', (options, key) => {
    const log = new Log(options);
    log.logger.info('something', { key: encodeUtf8('user:1:cart') });
    expect(log.lines()).toMatchObject([{ key }]);
    expect(log.logger.recentLines()).toEqual([log.text().trimEnd()]);
  });

  it('Q5 limits the debug lines of each component, apart from its trace lines, and no other level', () => {
    const due: (() => void)[] = [];
    const after = (_ms: number, run: () => void) => {
      due.push(run);
      return () => undefined;
    };
    const log = new Log({ timers: { after } });
    const clients = log.logger.child({ component: 'clients' });
    log.logger.setLevel('clients', 'trace', 1000);
    for (let i = 0; i < LINES_PER_SECOND_MAX + 7; i++) clients.child({ i }).debug('call failed');
    clients.trace?.write('command', {});
    clients.info('usual');
    for (const run of due.splice(0)) run();
    clients.debug('later');
    expect(log.lines().slice(LINES_PER_SECOND_MAX)).toMatchObject([
      { event: 'command' },
      { event: 'usual' },
      { level: 'debug', component: 'clients', event: 'debug lines dropped', lines: 7 },
      { event: 'later' },
    ]);
  });

  it('keeps only its last lines', () => {
    const { logger } = new Log();
    for (let i = 0; i < 1000; i++) logger.info(`line ${i}`, { text: 'x'.repeat(1000) });
    expect(logger.recentLines().join('').length).toBeLessThanOrEqual(512 * 1024);
    expect(logger.recentLines().at(-1)).toContain('line 999');
  });

  it('in human-readable format uses one line for any fields, and colors only on a terminal', () => {
    const log = new Log({ format: 'text' });
    log.logger.warn('rejected', { user: 'a\n\x1b[2J\x9b', count: 2 });
    expect(log.text()).toMatch(/^\S+Z WARN {2}node +rejected user="a\\n\\u001b\[2J\\u009b" count=2\n$/);
    expect(textOfLine({ level: 'error' }, true)).toContain('\x1b[31mERROR\x1b[0m');
  });
});

describe('the trace level', () => {
  it.each([
    [false, 'user:1'],
    [true, '(hidden)'],
  ])('Q5 with logKeys=show and encryption %s shows a key as %s', (isEncrypted, key) => {
    const log = new Log({ keys: 'show', isEncrypted, timers: { after: () => () => undefined } });
    for (const component of ['clients', 'request'] as const) log.logger.setLevel(component, 'trace', 1000);
    log.logger.child({ component: 'clients' }).trace?.write('command', { key: encodeUtf8('user:1') });
    log.request('10.0.0.1:5');
    expect(log.lines()).toMatchObject([{ key }, { key }]);
  });

  it('Q5 is limited for each component, reports the dropped lines, and needs no timer once it has expired', () => {
    const due: (() => void)[] = [];
    const after = (_ms: number, run: () => void) => {
      due.push(run);
      return () => undefined;
    };
    const log = new Log({ timers: { after } });
    const traceOf = (component: string) => must(log.logger.child({ component }).trace, 'a trace log');
    const [raft, storage, links] = [traceOf('raft'), traceOf('storage'), traceOf('links')];
    const endSecond = (): void => {
      log.nowMs += 1000;
      for (const run of due.splice(0)) run();
    };
    log.logger.setLevel('links', 'debug', 2000);
    expect([raft.isOn, links.isOn, due.length]).toEqual([false, false, 0]);

    for (const component of ['raft', 'raft', 'storage'] as const)
      log.logger.setLevel(component, 'trace', 2000);
    expect([raft.isOn, log.logger.isDebugOn('raft'), due.length]).toEqual([true, true, 2]);
    for (let i = 0; i < LINES_PER_SECOND_MAX + 7; i++) raft.write('first', {});
    storage.write('other', { key: encodeUtf8('user:1') });
    endSecond();
    raft.write('second', {});
    endSecond();
    expect(log.lines().slice(LINES_PER_SECOND_MAX)).toMatchObject([
      { level: 'trace', component: 'storage', event: 'other', key: '(hidden)' },
      { component: 'raft', event: 'trace lines dropped', lines: 7 },
      { component: 'raft', event: 'second' },
    ]);
    expect([raft.isOn, due.length, log.logger.recentLines()]).toEqual([false, 0, []]);
  });
});

describe('a request', () => {
  it('is not traced while nobody is watching', () => {
    expect(new Log().request('10.0.0.1:5', `00-${TRACE_ID}-${'b'.repeat(16)}-01`)).toBe(false);
  });

  it("Q3 is logged with its client's id or a new one, and lines per second are limited", () => {
    const log = new Log();
    log.logger.setLevel('request', 'debug', 1000);
    log.request('10.0.0.1:5', `00-${TRACE_ID}-${'b'.repeat(16)}-00`);
    for (let i = 0; i < 20; i++) log.request('10.0.0.1:5');
    const lines = log.lines();
    expect(lines[0]).toMatchObject({
      correlationId: TRACE_ID,
      client: '10.0.0.1:5',
      key: '(hidden)',
      stages: 'fsync=2.00ms',
    });
    expect(new Set(lines.map((line) => line['correlationId'])).size).toBe(10);
  });

  it('Q4 from a traced client is kept only for the administrator, within limits, until polling stops', () => {
    const log = new Log();
    log.requests.traceClient('10.0.0.1');
    expect(log.request('10.0.0.11:5')).toBe(false);
    for (let i = 0; i < COMMANDS_MAX + 3; i++) log.request('10.0.0.1:5');
    const traced = log.requests.traceClient('10.0.0.1');
    expect([traced?.commands.length, traced?.skipped]).toEqual([COMMANDS_MAX, 3]);
    expect(traced?.commands[0]).toMatchObject({ command: 'set', key: encodeUtf8('user:1') });
    expect(log.text()).toBe('');
    const others = Array.from({ length: 8 }, (_, i) => log.requests.traceClient(`10.0.1.${i}`));
    expect(others.indexOf(null)).toBe(7);
    log.nowMs = LEASE_MS;
    expect(log.request('10.0.0.1:5')).toBe(false);
  });
});
