/**
 * Tests the unit and the sample settings in deploy/systemd without a running systemd. The unit's sandbox is checked by
 * tracing a real server, and comparing its system calls with those that the unit allows.
 */
import { spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { afterAll, expect, it, type TestContext } from 'vitest';
import { parse, stringify } from 'yaml';

import { RespClient } from '../../../chaos/clients/resp-client.js';
import { freePorts } from '../../../chaos/processes/own-ports.js';
import { hasTool, PROGRAM, Sandbox, until } from '../../../chaos/processes/process-cluster.js';
import { openFilesPlan } from '../../../src/adapters/platform/resources.js';
import { EXIT_CODES } from '../../../src/foundation/base/index.js';
import { stopMsMaxOf } from '../../../src/roots/node-ports.js';
import { loadSettings } from '../../../src/foundation/settings/index.js';
import { TestAuthority } from '../../support/certificates.js';

const UNIT = 'deploy/systemd/quorate.service';
/** On a scale from 0 to 100. An unprotected service has about 96. */
const EXPOSURE_MAX = 20;
/** Allowed calls that are traced anyway, for their address families. */
const TRACED_CALLS = ['socket', 'socketpair'];
const unit = readFileSync(UNIT, 'utf8');
const sample = parse(readFileSync('deploy/systemd/quorate.yaml', 'utf8')) as Record<string, unknown>;
const sandbox = new Sandbox();
afterAll(() => sandbox.close());

/** Returns the words of each line that sets this directive. */
function linesOf(name: string): string[][] {
  return [...unit.matchAll(new RegExp(`^${name}=(.*)$`, 'gm'))].map(([, value = '']) => value.split(' '));
}
const wordsOf = (name: string): string[] => linesOf(name).flat();

function analyze(...words: string[]): { status: number | null; text: string } {
  const { status, stdout, stderr } = spawnSync('systemd-analyze', words, { encoding: 'utf8' });
  return { status, text: stdout + stderr };
}

function requireTool(context: TestContext, name: string, debianPackage: string): void {
  if (!hasTool(name)) context.skip(`${name} is not installed (apt-get install ${debianPackage})`);
}

/** Expands groups such as `@system-service` to their system calls. */
function callsIn(names: readonly string[]): string[] {
  const groups = names.filter((name) => name.startsWith('@'));
  if (groups.length === 0) return [...names];
  const members = analyze('syscall-filter', ...groups).text.match(/(?<=^ +)[@\w-]+$/gm) ?? [];
  return [...names, ...callsIn(members)];
}

it('is accepted by systemd-analyze, which rates its exposure as low', (context) => {
  requireTool(context, 'systemd-analyze', 'systemd');
  // `verify` requires that the program exists.
  const copy = sandbox.path('quorate.service');
  writeFileSync(copy, unit.replace('ExecStart=quorate ', `ExecStart=${PROGRAM} `), { mode: 0o644 });
  const { status, text } = analyze('verify', copy);
  // It also reports problems in the machine's own units.
  expect([status, text.split('\n').filter((line) => line.includes('quorate'))]).toEqual([0, []]);
  expect(analyze('security', '--offline=true', `--threshold=${EXPOSURE_MAX}`, copy)).toMatchObject({
    status: 0,
  });
});

it("agrees with the server's exit codes, shutdown timeout, connection limits and data directory", () => {
  const read = loadSettings({ flags: new Map(), environment: {}, file: null, stored: null });
  if (!read.ok) throw new Error(read.problems.join('; '));
  const { settings } = read.loaded;
  expect(wordsOf('RestartPreventExitStatus').map(Number)).toEqual([EXIT_CODES.usage, EXIT_CODES.rejected]);
  expect(Number(wordsOf('TimeoutStopSec')) * 1000).toBeGreaterThanOrEqual(stopMsMaxOf(settings) + 5_000);
  expect(openFilesPlan(Number(wordsOf('LimitNOFILE'))).clientsMax).toBeGreaterThan(
    settings.limits.connectionsMax + settings.limits.grpcConnectionsMax,
  );
  expect(sample['data']).toBe(`/var/lib/${wordsOf('StateDirectory').join()}`);
});

it('runs the sample settings with only the system calls and address families that it allows', async (context) => {
  requireTool(context, 'systemd-analyze', 'systemd');
  requireTool(context, 'strace', 'strace');
  const [grpc, peer, resp, http, processPorts] = await freePorts(24);
  const { cert, key, ca } = await (await TestAuthority.create()).issue(['localhost', '127.0.0.1']);
  const settings = {
    ...sample,
    data: sandbox.path('data'),
    ...Object.fromEntries(
      Object.entries({ grpc, peer, resp, http }).map(([name, port]) => [name, `127.0.0.1:${port}`]),
    ),
    // A host name makes the server use the system's resolver.
    join: [`localhost:${grpc}`],
    processes: 2,
    processPorts,
  };
  const files = { 'node.crt': cert, 'node.key': key, 'ca.crt': ca, 'admin.password': 'a-long-password' };
  mkdirSync(sandbox.path('etc'));
  for (const [name, text] of Object.entries({ ...files, 'quorate.yaml': stringify(settings) }))
    writeFileSync(sandbox.path('etc', name), text, { mode: 0o640 });

  const [, ...words] = wordsOf('ExecStart').map((word) => word.replace('/etc/quorate', sandbox.path('etc')));
  const [listed = [], denied = []] = linesOf('SystemCallFilter').map((names) =>
    callsIn(names.map((name) => name.replace('~', ''))),
  );
  const allowed = listed.filter((name) => !name.startsWith('@') && !denied.includes(name));
  expect(allowed).toEqual(expect.arrayContaining(TRACED_CALLS));
  // Tracing every call would slow the server down a lot. A `?` lets strace ignore calls of other architectures.
  const ignored = allowed.filter((name) => !TRACED_CALLS.includes(name)).map((name) => `?${name}`);
  // The tracer is the child, so that a signal hits the server.
  const tracer = ['strace', '-D', '-f', '-qq', '--seccomp-bpf', '-e', `trace=!${ignored.join()}`];
  const server = sandbox.start(words, { wrap: [...tracer, '-o', sandbox.path('calls')] });
  await server.untilPrinted('all processes are listening');
  const login = ['--tls-ca', 'etc/ca.crt', '--user', 'admin', '--password-file', 'etc/admin.password'];
  const init = ['init', '--endpoint', `127.0.0.1:${grpc}`, '--replicas', '1', '--wait', '90s'];
  expect(await sandbox.run(...init, ...login)).toMatchObject({ code: 0 });
  const client = await RespClient.connect(`127.0.0.1:${resp}`, ca);
  await until(async () => (await client.call('AUTH', 'admin', files['admin.password'])) === 'OK', 'a login');
  await until(async () => (await client.call('SET', 'k', 'v')) === 'OK', 'it serves');
  client.close();
  expect(await server.kill('SIGTERM')).toMatchObject({ code: 0 });

  const trace = readFileSync(sandbox.path('calls'), 'utf8');
  const calls = new Set(Array.from(trace.matchAll(/^\d+ +(\w+)\(/gm), ([, name = '']) => name));
  expect([...calls].sort()).toEqual(TRACED_CALLS);
  const families = new Set(trace.match(/(?<=\bsocket(?:pair)?\()\w+/g));
  expect(wordsOf('RestrictAddressFamilies')).toEqual(expect.arrayContaining([...families]));
});
