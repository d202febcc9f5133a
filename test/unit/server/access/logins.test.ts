/** Logins on any listener: tokens, certificates, passwordless users, and the cost of guessing passwords. */
import { expect, it } from 'vitest';

import {
  changeTable,
  credentialsOf,
  NO_USERS,
  type UserChange,
} from '../../../../src/server/access/index.js';
import { authorizationOf } from '../../../../src/adapters/index.js';
import type { CacheServer, OperationGuard } from '../../../../src/server/api/index.js';
import { encodeUtf8, MetricsRegistry } from '../../../../src/foundation/base/index.js';
import { commandNamed, isRedisName } from '../../../../src/shard/kv/index.js';
import { CallLogins, LOGINS_MAX } from '../../../../src/server/admin/access/call-logins.js';
import type { CallHandlers } from '../../../../src/foundation/ports/index.js';
import {
  createAccess,
  FakeCaller,
  MemoryAuditFiles,
  SCRYPT_MS,
  type FakeHasher,
} from '../../../support/access.js';
import { ManualTime, PrngEntropy } from '../api/resp/resp-harness.js';

class Logins {
  readonly time = new ManualTime();
  readonly entropy = new PrngEntropy();
  readonly auditFiles = new MemoryAuditFiles();
  readonly access = createAccess(this.time, new MetricsRegistry(), this.auditFiles, false);
  readonly passwords = this.access.passwords as FakeHasher;

  constructor() {
    for (const name of ['ann', 'bob'])
      this.change({ action: 'addUser', name, rules: ['on', `>${name}-pw`, `subject=CN=${name}`] });
    this.passwords.scryptCount = 0;
  }

  /** Returns the new token, if there is one. */
  change(change: UserChange): string {
    let token = '';
    changeTable(
      this.access.table,
      change,
      { clock: this.time, entropy: this.entropy, passwords: this.passwords, isRedisName },
      (changed) => {
        if (changed instanceof Error) throw changed;
        this.access.setTable(changed.table);
        token = changed.token;
      },
    );
    this.run(SCRYPT_MS);
    return token;
  }

  run(ms: number): void {
    for (let passed = 0; passed < ms; passed += 10) {
      this.time.advance(10);
      while (this.time.runTurn());
      this.access.poll(this.time.mono);
    }
  }

  /** `result` becomes the user, the rejection's code, or the reason that the login ended. */
  attempt(host: string, user: string, secret: string): { result: string } {
    const attempt = { result: 'waits' };
    const onLoginEnded = (why: string): void => void (attempt.result = why);
    const client = { protocol: 'resp', address: `${host}:1`, subject: '', onLoginEnded } as const;
    this.access.logIn(client, { user, secret: encodeUtf8(secret) }, (outcome) => {
      attempt.result = 'code' in outcome ? outcome.code : outcome.principal.name;
    });
    return attempt;
  }

  unasked(host: string, subject = ''): string {
    const outcome = this.access.logInWithoutCredentials({ protocol: 'grpc', address: `${host}:1`, subject });
    return 'code' in outcome ? outcome.code : outcome.principal.name;
  }
}

it('a passwordless user can log in only from this machine, and a certificate logs in by its subject', () => {
  const logins = new Logins();
  for (const host of ['127.0.0.1', '[::1]', '[::ffff:127.0.0.1]'])
    expect(logins.unasked(host)).toBe('default');
  expect(logins.unasked('far')).toBe('UNAUTHENTICATED');
  expect([logins.unasked('far', 'CN=ann'), logins.unasked('far', 'CN=eve')]).toEqual([
    'ann',
    'UNAUTHENTICATED',
  ]);
  const [near, far] = [
    logins.attempt('127.0.0.1', 'default', 'any'),
    logins.attempt('far', 'default', 'any'),
  ];
  logins.run(1000);
  expect([near.result, far.result]).toEqual(['default', 'UNAUTHENTICATED']);
});

it('a token logs its own user in until it expires or is revoked, also on open connections', () => {
  const logins = new Logins();
  const create = (tokenName: string): string =>
    logins.change({ action: 'createToken', name: 'ann', tokenName, lifetimeMs: 5000 });
  const [one, two] = [create('one'), create('two')];
  expect(JSON.stringify(logins.access.table)).not.toContain(one.slice(4));
  const attempts = [
    logins.attempt('a', 'default', one),
    logins.attempt('a', 'ann', two),
    logins.attempt('a', 'bob', one),
  ];
  logins.change({ action: 'revokeToken', name: 'ann', tokenName: 'two' });
  logins.run(4000);
  expect(attempts.map(({ result }) => result)).toEqual([
    'ann',
    'user ann no longer has this token',
    'UNAUTHENTICATED',
  ]);
  logins.run(1000);
  expect(attempts[0]?.result).toContain('token one, which has expired');
});

it('a thousand connections with one password cost one scrypt, even from an address where others fail', () => {
  const logins = new Logins();
  for (let i = 0; i < 5; i++) logins.attempt('a', 'eve', `guess ${i}`);
  logins.run(5000);
  logins.passwords.scryptCount = 0;
  const attempts = Array.from({ length: 1000 }, () => logins.attempt('a', 'ann', 'ann-pw'));
  logins.run(SCRYPT_MS);
  expect(new Set(attempts.map(({ result }) => result))).toEqual(new Set(['ann']));
  expect(logins.passwords.scryptCount).toBe(1);
});

it('a thousand failed logins per second from one address are delayed, cost little, and block no other client', () => {
  const logins = new Logins();
  logins.attempt('other', 'bob', 'bob-pw');
  const guesses = [];
  for (let ms = 0; ms < 10_000; ms += 10) {
    for (let i = 0; i < 10; i++) guesses.push(logins.attempt('guesser', 'ann', `guess ${ms + i}`));
    logins.run(10);
  }
  expect(logins.passwords.scryptCount).toBeLessThan(15);
  expect(guesses.slice(-900).every(({ result }) => result === 'waits')).toBe(true);
  expect(logins.attempt('guesser', 'bob', 'bob-pw').result).toBe('bob');
  const first = logins.attempt('other', 'ann', 'ann-pw');
  logins.run(2 * SCRYPT_MS);
  expect(first.result).toBe('ann');
  // A quick reply to the correct password would reveal that all the others were wrong.
  expect(logins.attempt('guesser', 'ann', 'ann-pw').result).toBe('waits');
  logins.run(10_000);
  expect(new Set(guesses.map(({ result }) => result))).toEqual(
    new Set(['UNAUTHENTICATED', 'QUOTA_EXCEEDED']),
  );
  expect(logins.attempt('guesser', 'ann', 'ann-pw').result).toBe('ann');
});

it('a user who is removed while the password is checked does not get in', () => {
  const logins = new Logins();
  const attempt = logins.attempt('a', 'ann', 'ann-pw');
  logins.change({ action: 'removeUser', name: 'ann' });
  logins.run(1000);
  expect(attempt.result).toBe('UNAUTHENTICATED');
});

it('the authorization header is parsed in the forms that clients send', () => {
  for (const password of ['a', 'ab', 'a:b', 'größer als ÿÿÿ???']) {
    expect(credentialsOf(authorizationOf({ user: 'ann', password }))).toEqual({
      user: 'ann',
      secret: encodeUtf8(password),
    });
  }
  // The last digit holds no whole byte.
  expect(credentialsOf('Basic dTpwQ')).toEqual({ user: 'u', secret: encodeUtf8('p') });
  expect(credentialsOf('bearer qrt_1')).toEqual({ user: 'default', secret: encodeUtf8('qrt_1') });
  for (const header of ['', 'Basic', 'Basic YWJj', 'Digest a', 'Bearer a b'])
    expect(credentialsOf(header)).toBeNull();
});

it('a gRPC connection that needs a login has none before a correct password, or after its user is deleted', () => {
  const logins = new Logins();
  const calls = new CallLogins({
    access: logins.access,
    clock: logins.time,
    cache: () => null,
    control: () => undefined,
  });
  const [local, remote] = [new FakeCaller('127.0.0.1:1'), new FakeCaller('10.0.0.9:1')];
  const needsLoginAround = (password: string): boolean[] => {
    calls.handlersFor(remote, authorizationOf({ user: 'ann', password }), () => undefined);
    const meanwhile = calls.needsLogin(remote);
    logins.run(2000);
    return [meanwhile, calls.needsLogin(remote)];
  };
  expect([calls.needsLogin(local), calls.needsLogin(remote)]).toEqual([false, true]);
  expect(needsLoginAround('wrong')).toEqual([true, true]);
  expect(needsLoginAround('ann-pw')).toEqual([true, false]);
  logins.access.setTable(NO_USERS);
  expect(calls.needsLogin(remote)).toBe(true);
});

/** One gRPC connection that many clients share, as behind a proxy. */
class SharedConnection extends Logins {
  private readonly caller = new FakeCaller('10.0.0.9:1');
  private guard: OperationGuard | null = null;
  private readonly calls = new CallLogins({
    access: this.access,
    clock: this.time,
    cache: () =>
      ({ handlerFor: (guard: OperationGuard) => void (this.guard = guard) }) as unknown as CacheServer,
    control: (_method, _request, reply) => reply(null, null),
  });

  /** Each `spelling` of the header is a separate login. */
  call(user: string, spelling = 1): CallHandlers & { guard: OperationGuard } {
    const header = authorizationOf({ user, password: `${user}-pw` }).replace(' ', ' '.repeat(spelling));
    const results: CallHandlers[] = [];
    this.calls.handlersFor(this.caller, header, (handlers) => results.push(handlers));
    this.run(2 * SCRYPT_MS);
    return { ...(results[0] as CallHandlers), guard: this.guard as OperationGuard };
  }
}

it('a connection that is full of logins drops the least recently used one without a stream', () => {
  const proxy = new SharedConnection();
  const guards = Array.from({ length: LOGINS_MAX }, (_, i) => proxy.call('ann', i + 1).guard);
  guards[0]?.streams.add(() => undefined);
  proxy.call('ann', 2);
  expect(proxy.call('bob').rejection).toBeNull();
  expect(guards.flatMap(({ ended }, i) => (ended === null ? [] : [i, ended.reason]))).toEqual([
    2,
    'QUOTA_EXCEEDED',
  ]);
  expect([...proxy.access.logins()]).toHaveLength(LOGINS_MAX);
});

it('a user cannot lock others out of a shared connection by opening a stream with every login', () => {
  const proxy = new SharedConnection();
  const { guard } = proxy.call('bob');
  guard.streams.add(() => undefined);
  for (let i = 1; i <= LOGINS_MAX; i++) proxy.call('ann', i).guard.streams.add(() => undefined);
  expect([proxy.call('bob', 2).rejection, guard.ended]).toEqual([null, null]);
});

it('scans and watches are audited if their prefix overlaps that of a rule, and so are the calls of a backup', () => {
  const proxy = new SharedConnection();
  proxy.access.audit.setRules([{ prefix: 'payment:', user: '', oneIn: 1 }]);
  proxy.change({ action: 'addUser', name: 'eve', rules: ['on', '>eve-pw', 'role=admin'] });
  const { guard, control } = proxy.call('eve');
  const request = { correlationId: '' };
  const prefixes = ['', 'pay', 'payment:', 'payment:1', 'paid', 'payments'];
  const audited = prefixes.filter((prefix) =>
    guard.samplePrefix(request, commandNamed('scan'), encodeUtf8(prefix)),
  );
  expect(audited).toEqual(['', 'pay', 'payment:', 'payment:1']);
  expect(guard.sampleKey(request, commandNamed('get'), encodeUtf8('pay'))).toBeNull();
  control('backupCheckpoint', { clusterId: 'c', shard: 1 }, () => undefined);
  control('backupRead', { handle: 1, offset: 0, release: false }, () => undefined);
  expect(proxy.auditFiles.lines.data.map(({ action }) => action)).toEqual(['backupCheckpoint', 'backupRead']);
});
