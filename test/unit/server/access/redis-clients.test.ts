/** Users as Redis clients see them: logins, permissions, quotas, the ACL commands and the audit trail. */
import { describe, expect, it } from 'vitest';

import { ACTIONS, DATA_COMMANDS } from '../../../../src/server/access/index.js';
import { passwordHasher } from '../../../../src/adapters/index.js';
import { QuorateError } from '../../../../src/foundation/base/index.js';
import { commandNamed } from '../../../../src/shard/kv/index.js';
import { multibulk, RespHarness, type FakeStream } from '../api/resp/resp-harness.js';

const OK = '+OK\r\n';
const NO_KEY = '-NOPERM No permissions to access a key\r\n';
const NOAUTH = '-NOAUTH Authentication required.\r\n';
const WRONGPASS = '-WRONGPASS invalid username-password pair or user is disabled.\r\n';
const DATA = DATA_COMMANDS.join(' ');

class Server extends RespHarness {
  readonly admin = this.connect();

  /** Sends the commands in one write, and advances time for password hashing and login delays. */
  say(client: FakeStream, ...commands: string[]): string {
    return this.askAndWait(client, commands.map((command) => multibulk(...command.split(' '))).join(''));
  }

  /** A connection of the user `app`, who gets these rules. */
  app(rules: string): FakeStream {
    expect(this.say(this.admin, `ACL SETUSER app on >secret ${rules}`)).toBe(OK);
    const client = this.connect();
    expect(this.say(client, 'AUTH app secret')).toBe(OK);
    return client;
  }
}

it('a rule that is not UTF-8 is rejected, because it would apply to other keys', () => {
  const server = new Server();
  for (const pattern of ['\xff*', '\xe0\x80\xaa'])
    expect(server.say(server.admin, `ACL SETUSER app ~${pattern}`)).toContain('must be valid UTF-8');
});

describe('logins', () => {
  it('commands after a login wait for it, and a failed login keeps the current user', () => {
    const server = new Server();
    server.say(server.admin, 'ACL SETUSER app on >secret role=writer');
    const client = server.connect();
    expect(server.say(client, 'AUTH app secret', 'ACL WHOAMI')).toBe(`${OK}$3\r\napp\r\n`);
    expect(server.say(client, 'AUTH app wrong', 'ACL WHOAMI')).toBe(`${WRONGPASS}$3\r\napp\r\n`);
    expect(server.say(client, 'HELLO 3 AUTH nobody x', 'GET a')).toBe(`${WRONGPASS}$-1\r\n`);
    server.say(server.admin, 'ACL SETUSER app off');
    expect(client.ended).toBe(true);
  });

  it('a failed login does not bring back a user that was disabled meanwhile', () => {
    const server = new Server();
    const client = server.app('role=writer');
    const before = client.text;
    server.ask(client, 'AUTH app wrong\r\nGET a\r\n');
    server.say(server.admin, 'ACL SETUSER app off');
    expect(client.text).toBe(before + WRONGPASS + NOAUTH);
  });

  it('CLIENT KILL USER finds a connection whose next password is being checked', () => {
    const server = new Server();
    const client = server.app('role=writer');
    server.ask(client, 'AUTH app wrong\r\n');
    expect(server.say(server.admin, 'CLIENT KILL USER app')).toBe(':1\r\n');
  });

  it('no command runs after a failed first login', () => {
    const server = new Server();
    server.say(server.admin, 'ACL SETUSER app on >secret role=writer', 'CONFIG SET requirepass other');
    const client = server.connect();
    expect(server.say(client, 'AUTH app wrong', 'SET a 1', 'PING')).toBe(WRONGPASS + NOAUTH + NOAUTH);
    expect(server.say(client, 'HELLO 3')).toMatch(/^-NOAUTH HELLO must be/);
    expect(server.say(client, 'HELLO 3 AUTH app secret', 'GET a')).toMatch(/^%7\r\n[^]*_\r\n$/);
    expect(server.say(client, 'RESET', 'ACL WHOAMI')).toBe(`+RESET\r\n${NOAUTH}`);
  });

  it('CONFIG GET shows an empty requirepass only if there is no password', () => {
    const server = new Server();
    expect(server.say(server.admin, 'CONFIG GET requirepass')).toBe(multibulk('requirepass', ''));
    server.say(server.admin, 'CONFIG SET requirepass secret');
    const client = server.connect();
    server.say(client, 'AUTH secret');
    expect(server.say(client, 'CONFIG GET requirepass')).toBe('*0\r\n');
  });

  it('a client that does not log in can hold little memory, and not for long', () => {
    const server = new Server();
    expect(server.say(server.admin, 'CONFIG SET requirepass secret')).toBe(OK);
    const [large, idle, known] = [server.connect(), server.connect(), server.connect()];
    expect(server.ask(large, multibulk('SET', 'a', 'x'.repeat(100_000)).slice(0, 50_000))).toMatch(
      /^-NOAUTH/,
    );
    expect(server.say(known, 'AUTH secret')).toBe(OK);
    expect([large.ended, idle.ended]).toEqual([true, false]);
    for (let i = 0; i < 16; i++) server.say(known);
    expect([idle.ended, known.ended]).toEqual([true, false]);
  });

  it.each(['ACL DELUSER app', 'ACL SETUSER app off', 'ACL SETUSER app <secret >other'])(
    '%s closes the connections of the user',
    (change) => {
      const server = new Server();
      const client = server.app('role=writer');
      server.say(server.admin, 'ACL SETUSER app >second');
      expect(client.ended).toBe(false);
      server.say(server.admin, change);
      expect(client.ended).toBe(true);
      expect(server.say(server.connect(), 'AUTH app secret')).toBe(WRONGPASS);
    },
  );

  it.each([
    ['default', 'CONFIG SET requirepass own'],
    ['app', 'ACL SETUSER app resetpass >own'],
    ['app', 'ACL SETUSER app resetpass'],
  ])('%s stays connected after its own %s, until someone else changes the password', (user, change) => {
    const server = new Server();
    server.say(server.admin, 'ACL SETUSER root on nopass +@all', 'AUTH root any');
    const connect = (): FakeStream => (user === 'app' ? server.app('+@all') : server.connect());
    const [client, other] = [connect(), connect()];
    expect(server.say(client, change, 'PING')).toBe(`${OK}+PONG\r\n`);
    server.say(server.admin, `ACL SETUSER ${user} -get`);
    expect([client.ended, other.ended]).toEqual([false, true]);
    server.say(server.admin, `ACL SETUSER ${user} resetpass >new`);
    expect(client.ended).toBe(true);
  });

  it('a change of its own user that fails does not save a connection whose password was removed', () => {
    const server = new Server();
    const client = server.app('+@all');
    const { changeUsers } = server.node;
    let fail = (): void => undefined;
    server.node.changeUsers = (_, done) => (fail = () => done(new QuorateError('UNAVAILABLE', 'no')));
    server.say(client, 'ACL SETUSER app >own');
    server.node.changeUsers = changeUsers;
    server.say(server.admin, 'ACL SETUSER app resetpass >new');
    fail();
    server.settle();
    expect(client.ended).toBe(true);
  });

  it('a connection that disables its own user is closed after the reply', () => {
    const server = new Server();
    const client = server.app('+@all');
    expect([server.say(client, 'ACL SETUSER app off', 'PING'), client.ended]).toEqual([OK, true]);
  });

  it("a user is migrated from Redis by its password's SHA-256", () => {
    const server = new Server();
    server.say(server.admin, `ACL SETUSER old on #${passwordHasher.sha256(Buffer.from('pass'))}`);
    expect(server.say(server.connect(), 'AUTH old pass')).toBe(OK);
  });
});

describe('rights', () => {
  it.each([
    'sanitize-payload ~a* resetchannels alldbs -@all +@read -client|kill (~b* resetchannels alldbs -@all +get)',
    '~a* &* +@all -hexpire -xgroup|create -client|capa -commandlog|get -@array -@json -json.set -ft.search',
  ])('the rules that Valkey 9 or Redis 8 lists are accepted: %s', (rules) => {
    const server = new Server();
    expect(server.say(server.app(rules), 'GET a', 'GET c')).toBe(`$-1\r\n${NO_KEY}`);
  });

  it.each(['db=0,1', 'resetdbs', '(db=1 +get)'])(
    '%s is rejected, since ignoring it would allow more',
    (rule) => {
      const server = new Server();
      expect(server.say(server.admin, `ACL SETUSER app ${rule}`)).toContain(
        'some databases is not supported',
      );
    },
  );

  it('every key of a command has to be allowed for what the command does with it', () => {
    const server = new Server();
    const client = server.app(`${DATA} ~own:* %R~read:* %W~write:*`);
    for (const command of [
      'GET read:1',
      'SET write:1 v',
      'MSET own:1 other write:1 other',
      'COPY read:{1} write:{1}',
    ]) {
      expect(server.say(client, command), command).not.toMatch(/^-/);
    }
    const denied =
      'GET other,SET read:1 v,GET write:1,SET write:1 v GET,SET write:1 v IFEQ v,INCR write:1,MGET own:1 other,MSET own:1 v other v,' +
      'RENAME read:1 own:1,COPY other own:1,BITOP OR own:1 own:2 other,LCS own:1 other,OBJECT FREQ other,MEMORY USAGE other,' +
      'WATCH other,DIGEST other,DELEX read:1,EVAL return 2 own:1 other';
    for (const command of denied.split(',')) expect(server.say(client, command), command).toBe(NO_KEY);
  });

  it('gRPC operations have the categories of their Redis commands', () => {
    for (const { name, categories } of Object.values(ACTIONS)) {
      if (!name.startsWith('quorate|')) expect(categories, name).toEqual(commandNamed(name).categories);
    }
  });

  it('a user with patterns can neither list nor flush the keys of others', () => {
    const server = new Server();
    const client = server.app('+@all ~own:* ~?x*');
    server.say(server.admin, 'MSET own:1 v other v');
    expect(server.say(client, 'KEYS own:*')).toBe('*1\r\n$5\r\nown:1\r\n');
    expect(server.say(client, 'SCAN 0 MATCH own:* COUNT 1000')).toMatch(/^\*2/);
    const denied =
      'KEYS *,KEYS own*,KEYS *x*,SCAN 0,SCAN 0 MATCH own:* MATCH *,SCAN 0 TYPE match,RANDOMKEY,FLUSHALL,FLUSHDB,SWAPDB 0 1,MONITOR,' +
      'SLOWLOG GET,CLIENT TRACKING ON BCAST,CLIENT TRACKING ON BCAST PREFIX o';
    for (const command of denied.split(',')) expect(server.say(client, command), command).toMatch(/^-NOPERM/);
  });

  it('a first-argument rule allows only that argument, until a later rule denies the command', () => {
    const server = new Server();
    const client = server.app('~a ~b +eval +get|a +get|c +ping|x');
    expect(server.say(client, 'GET a', 'GET c', 'PING X')).toBe(`$-1\r\n${NO_KEY}$1\r\nX\r\n`);
    for (const command of ['GET b', 'PING', 'PING xx'])
      expect(server.say(client, command)).toMatch(/^-NOPERM .* command/);
    expect(server.say(client, "EVAL return(redis.call('get','a')) 1 a")).toBe('$-1\r\n');
    expect(server.say(client, "EVAL return(redis.call('get','b')) 1 b")).toContain('no permissions to run');
    expect(server.access.principal('app')?.permissions.allows(commandNamed('get'))).toBe(false);
    server.say(server.admin, 'ACL SETUSER app -@read');
    expect(server.say(client, 'GET a')).toMatch(/^-NOPERM/);
  });

  it("a denial has Redis' text", () => {
    const server = new Server();
    expect(server.say(server.app('+publish'), 'CONFIG GET hz', 'PUBLISH c m')).toBe(
      "-NOPERM User app has no permissions to run the 'config|get' command\r\n" +
        '-NOPERM No permissions to access a channel\r\n',
    );
  });

  it('a redundant rule leaves a user unrestricted', () => {
    const server = new Server();
    server.app('~* &* +@all +get');
    expect(server.access.principal('app')?.isChecked).toBe(false);
  });

  it('one selector has to allow the command together with its keys', () => {
    const server = new Server();
    const client = server.app('+get ~a (+set ~b)');
    expect(server.say(client, 'SET b 1', 'SET a 1', 'GET b')).toBe(OK + NO_KEY + NO_KEY);
  });

  it("a script has its user's permissions, including in a transaction", () => {
    const server = new Server();
    const client = server.app(`${DATA} -del ~{a}own &own`);
    const script = (call: string): string => `EVAL return(redis.call(${call})) 1 {a}own`;
    expect(server.say(client, script("'set',KEYS[1],1"))).toBe(OK);
    expect(server.say(client, script("'get','{a}other'"))).toContain('No permissions to access a key');
    expect(server.say(client, script("'keys','*'"))).toContain('No permissions to access a key');
    expect(server.say(client, script("'publish','other',1"))).toContain('No permissions to access a channel');
    expect(server.say(client, 'MULTI', script("'del',KEYS[1]"), 'EXEC')).toContain('no permissions to run');
    expect(server.say(server.admin, script("'del',KEYS[1]"))).toBe(':1\r\n');
  });

  it.each([
    ['-multi', ['MULTI', 'SET a 1', 'EXEC']],
    ['-watch', ['WATCH a', 'MULTI', 'SET a 1', 'EXEC']],
    ['-select', ['SELECT 1', 'SET a 1']],
    ['-get', ['MULTI', 'SET a 1', 'GET a', 'EXEC']],
  ])('with %s nothing runs that relied on the rejected command', (rule, commands) => {
    const server = new Server();
    expect(server.say(server.app(`+@all ~* ${rule}`), ...commands)).toContain('-NOPERM');
    expect(server.say(server.admin, 'EXISTS a')).toBe(':0\r\n');
  });

  it.each(['AUTH default any', 'HELLO 2 AUTH default any'])(
    'a transaction has one user: %s is rejected',
    (login) => {
      const server = new Server();
      expect(server.say(server.admin, 'MULTI', login, 'PSUBSCRIBE *', 'EXEC')).toContain('-EXECABORT');
    },
  );

  it('changed permissions cancel queued commands and forbidden subscriptions', () => {
    const server = new Server();
    const [queuing, kept, lost] = [server.app('+@all ~* &a &b'), server.app('on'), server.app('on')];
    server.say(queuing, 'MULTI', 'SET a 1');
    expect(server.say(kept, 'SUBSCRIBE c', 'PSUBSCRIBE *', 'SUBSCRIBE a').match(/NOPERM/g)).toHaveLength(2);
    server.say(lost, 'SUBSCRIBE b');
    server.say(server.admin, 'ACL SETUSER app resetkeys resetchannels &a', 'PUBLISH b news');
    expect(server.say(queuing, 'EXEC')).toMatch(/^-EXECABORT/);
    expect([kept.ended, lost.ended, lost.text.includes('news')]).toEqual([false, true, false]);
    expect(server.say(server.admin, 'CLIENT LIST TYPE pubsub').match(/^id=/gm)).toHaveLength(1);
  });

  it.each([
    [
      'reader',
      'GET a,INFO,CLIENT SETINFO lib-name x,EVAL_RO return 0',
      'SET a 1,PUBLISH a b,CLIENT LIST,EVAL return 0',
    ],
    ['writer', 'SET a 1,PUBLISH a b,KEYS *', 'FLUSHALL,CONFIG GET *,ACL LIST,CLIENT KILL ID 1'],
    ['monitor', 'INFO,CONFIG GET *,CLIENT LIST', 'GET a,KEYS *,MONITOR,SLOWLOG GET,CONFIG SET hz 1'],
    ['operator', 'CONFIG SET hz 1,CLIENT UNPAUSE', 'GET a,MONITOR,ACL SETUSER a,CONFIG SET requirepass x'],
  ])('the role %s allows what it is for, and no more', (role, allowed, denied) => {
    const server = new Server();
    const client = server.app(`role=${role}`);
    for (const command of allowed.split(',')) expect(server.say(client, command), command).not.toMatch(/^-/);
    for (const command of denied.split(',')) expect(server.say(client, command), command).toMatch(/^-NOPERM/);
  });
});

describe('quotas', () => {
  it('requests beyond the rate are rejected and not applied, for this user alone', () => {
    const server = new Server();
    const client = server.app('role=writer requests=10');
    const rejections = server
      .ask(client, multibulk('INCR', 'n').repeat(25))
      .match(/-TRYAGAIN user app .* 10 requests per second/g);
    expect(rejections).toHaveLength(15);
    expect(server.say(server.admin, 'INCR n')).toBe(':11\r\n');
    expect(server.say(client, 'INCR n')).toBe(':12\r\n');
  });

  it('a transaction that is larger than the bucket runs, and is paid for afterwards', () => {
    const server = new Server();
    const client = server.app('role=writer requests=10');
    const transaction = multibulk('MULTI') + multibulk('INCR', 'n').repeat(25) + multibulk('EXEC');
    expect(server.ask(client, transaction)).toMatch(/:25\r\n$/);
    expect(server.ask(client, transaction)).toMatch(/^\+OK\r\n-TRYAGAIN user app .*-EXECABORT /s);
  });

  it('a reply that is larger than the bucket is served, and paid for afterwards', () => {
    const server = new Server();
    const client = server.app('role=reader bytes=1000');
    server.say(server.admin, `SET a ${'x'.repeat(4000)}`);
    expect(server.say(client, 'GET a')).toMatch(/^\$4000/);
    expect(server.say(client, 'GET a')).toContain('quota of 1000 bytes per second');
    expect(server.say(client, 'GET a')).toMatch(/^\$4000/);
  });

  it('a client is charged for its replies even if it logs out before they arrive', () => {
    const server = new Server();
    const client = server.app('role=reader bytes=1000');
    server.say(server.admin, `SET a ${'x'.repeat(4000)}`);
    server.say(client, 'GET a', 'RESET');
    expect(server.say(client, 'AUTH app secret', 'GET a')).toContain('quota of 1000 bytes per second');
  });

  it('no single request makes the node keep long names or many prefixes', () => {
    const server = new Server();
    const prefixes = Array.from({ length: 300 }, (_, i) => `PREFIX ${i}:`).join(' ');
    expect(server.say(server.admin, `CLIENT TRACKING ON BCAST ${prefixes}`)).toContain(
      'can track at most 256 prefixes',
    );
    expect(server.say(server.admin, `HELLO 2 SETNAME ${'n'.repeat(2000)}`)).toMatch(/^-ERR Client names/);
  });

  it('a connection beyond the limit gets in when another one has gone', () => {
    const server = new Server();
    const [first, second] = [server.app('role=reader connections=1'), server.connect()];
    expect(server.say(second, 'AUTH app secret')).toMatch(/^-TRYAGAIN .*1 connection\b/);
    first.handler?.onClose();
    expect(server.say(second, 'AUTH app secret')).toBe(OK);
  });
});

describe('ACL', () => {
  it('shows users, rejections and what would be rejected', () => {
    const server = new Server();
    server.say(server.app('+@read -keys %r~a:* &c requests=5'), 'GET b', 'GET b');
    const ask = (command: string): string => server.say(server.admin, command);
    expect(ask('ACL LIST')).toContain(
      'user app on sanitize-payload #(redacted) %R~a:* resetchannels &c -@all +@read -keys requests=5\r\n',
    );
    expect(ask('ACL LIST')).toContain('user default on nopass sanitize-payload ~* &* +@all\r\n');
    expect(ask('ACL GETUSER app')).toContain('commands\r\n$18\r\n-@all +@read -keys\r\n');
    expect(ask('ACL LOG')).toMatch(/^\*1\r\n[^]*count\r\n:2\r\n[^]*key\r\n[^]*\nb\r\n/);
    expect(ask('ACL DRYRUN app GET b')).toContain("User app has no permissions to access the 'b' key");
    expect(ask('ACL DRYRUN app CONFIG nosuch')).toBe("-ERR Command 'CONFIG' not found\r\n");
    expect(ask('ACL DRYRUN app GET a:1')).toBe(OK);
    expect(ask('ACL CAT scripting')).toContain('script|load');
    expect(ask('ACL GENPASS 5')).toMatch(/^\$2\r\n/);
    expect(ask('CLIENT KILL USER app')).toBe(':1\r\n');
    expect(ask('ACL DELUSER app nobody')).toBe(':1\r\n');
  });

  it.each([
    ['%W~a ~b %R~a %R~b', '~a ~b resetchannels -@all'],
    ['%R~* ~a %W~* &a &*', '~* &* -@all'],
    ['+config|get +select|1 +config -select', 'resetchannels -@all +config -select'],
    ['+@all +get -@hash +hget', 'resetchannels +@all +get -@hash +hget'],
    ['(+get &c ~a)', 'resetchannels -@all (~a resetchannels &c -@all +get)'],
  ])('lists %s as %s, which defines the same user', (rules, listed) => {
    const server = new Server();
    const list = server.say(server.admin, `ACL SETUSER a ${rules}`, `ACL SETUSER b ${listed}`, 'ACL LIST');
    for (const name of ['a', 'b']) expect(list).toContain(`user ${name} off sanitize-payload ${listed}\r\n`);
  });

  it('the log keeps acllog-max-len entries, and INFO counts all denials', () => {
    const server = new Server();
    server.say(server.admin, 'CONFIG SET acllog-max-len 1', 'HELLO 3');
    server.say(server.app('+get'), 'GET a', 'GET b', 'GET b');
    expect(server.say(server.admin, 'ACL LOG')).toMatch(
      /^\*1\r\n%10\r\n.*age-seconds\r\n,\d.* cmd=get user=app .*entry-id\r\n:1\r\n/s,
    );
    expect(server.say(server.admin, 'INFO stats')).toContain('acl_access_denied_key:3');
  });

  it.each([
    ['app on +foo', "modifier '+foo': Unknown command or category name in ACL"],
    ['app on bla', "modifier 'bla': Syntax error"],
    ['app ~* %R~a', "Try 'resetkeys'"],
    ['app &* &a', "Try 'resetchannels'"],
    ['app -select|0', 'Unknown command'],
    ['app +client|nosuch', 'Unknown command'],
    ['app +@read|a', 'Unknown command'],
    ['app +select|', 'Syntax error'],
    ['app +client|kill|id', 'first-arg of a subcommand'],
    ['a\0b', "Usernames can't contain"],
    ['app #12', 'must be exactly 64 characters'],
    ['app <never', 'does not exist'],
    ['app role=boss', 'no such role'],
    ['app (+get ~a', "-ERR Unmatched parenthesis in acl selector starting at '(+get'."],
    ['a:b on', 'a name must have'],
    [
      'default off',
      'this would leave no user who can log in and manage users; first add a user with the admin role',
    ],
  ])('SETUSER %s is rejected, and changes nothing', (words, error) => {
    const server = new Server();
    expect(server.say(server.admin, `ACL SETUSER ${words}`)).toContain(error);
    expect(server.access.table.users).toEqual([]);
  });
});

it('the audit trail records actions, rejections and selected commands with their results, but no values or passwords', () => {
  const server = new Server();
  const monitor = server.connect();
  server.say(monitor, 'CONFIG SET slowlog-log-slower-than 0', 'MONITOR');
  server.access.audit.setRules([
    { prefix: 'a', user: 'app', oneIn: 1 },
    { prefix: 'b', user: '', oneIn: 3 },
  ]);
  const client = server.app(`${DATA} ~a ~b ~c`);
  const commands =
    'SET a value,INCR a,GET c,GET b,GET b,GET b,GET b,GET d,MULTI,DEL a,EXEC,EVAL return{err="VALUE"} 1 c,AUTH app secret2';
  for (const command of commands.split(',')) server.say(client, command);
  const { admin, data, access: rejected } = server.auditFiles.lines;
  const access = [...data, ...rejected];
  expect(admin.map(({ action }) => action)).toEqual(['config|set', 'monitor', 'acl|setuser']);
  expect(access[0]).toEqual({
    correlationId: expect.stringMatching(/^[0-9a-f]{32}$/) as unknown,
    user: 'app',
    from: '127.0.0.1:50000',
    protocol: 'resp',
    action: 'set',
    details: ['a'],
    result: 'ok',
  });
  expect(
    access.slice(1).map(({ action, details, result }) => [action, details, result].flat().join(' ')),
  ).toEqual([
    'incr a ERR',
    'get b ok',
    'get b ok',
    'del a queued',
    'exec ok',
    'eval c ERR',
    'get d NOPERM',
    'login password UNAUTHENTICATED',
  ]);
  const shown =
    server.say(server.admin, 'SLOWLOG GET 100', 'ACL LOG', 'CONFIG SET requirepass secret3') + monitor.text;
  expect(shown).toContain('SETUSER');
  expect(shown).not.toContain('secret');
  expect(JSON.stringify([admin, access, server.access.table])).not.toMatch(/secret|value/);
});

it.each([
  ['#!lua name=lib\nlocal token = "secret"', '#!lua name=lib'],
  ['#!lua name=lib\\nlocal token = "secret"', '#!lua name=lib'],
  ['local token = "secret"', '(redacted)'],
])('the audit trail gets no code of the library %j', (code, shown) => {
  const server = new Server();
  server.askAndWait(server.admin, multibulk('FUNCTION', 'LOAD', 'REPLACE', code));
  expect(server.auditFiles.lines.admin).toMatchObject([{ details: ['REPLACE', shown] }]);
});

it.each([
  [
    ['secret', 'REPLACE'],
    ['(redacted)', 'REPLACE'],
  ],
  [
    ['REPLACE', 'secret'],
    ['REPLACE', '(redacted)'],
  ],
])('the audit trail gets no payload of FUNCTION RESTORE %j', (words, details) => {
  const server = new Server();
  server.askAndWait(server.admin, multibulk('FUNCTION', 'RESTORE', ...words));
  expect(server.auditFiles.lines.admin).toMatchObject([{ details }]);
});

it.each([
  ['~*', 'data'],
  ['~a ~b', 'access'],
] as const)("the audit trail gets no value that is in a key's place (%s)", (keys, file) => {
  const server = new Server();
  server.access.audit.setRules([{ prefix: '', user: 'app', oneIn: 1 }]);
  server.say(server.app(`${DATA} ${keys}`), 'MSET a b secret', 'MSETEX 2 a b secret');
  expect(server.auditFiles.lines[file]).toMatchObject([{ action: 'mset' }, { action: 'msetex' }]);
  expect(JSON.stringify(server.auditFiles.lines)).not.toContain('secret');
});

it('neither padding nor a flood of rejections hides anything from the audit trail', () => {
  const server = new Server();
  const client = server.app(`${'on '.repeat(1000)}role=monitor`);
  server.say(server.admin, 'ACL SETUSER app secret');
  const { admin, access } = server.auditFiles.lines;
  expect(admin.map(({ details }) => (details as string[]).at(-1))).toEqual(['role=monitor', '(redacted)']);
  server.ask(client, multibulk('GET', 'a').repeat(1000));
  server.access.poll(server.time.mono + 10_000);
  expect(access.slice(20)).toEqual([{ from: '127.0.0.1', action: 'more', count: 980 }]);
});

it.each<[string, boolean]>([
  ['SLOWLOG GET', true],
  ['CLIENT TRACKING on BCAST', true],
  ['SUBSCRIBE news __keyevent@0__:set', true],
  ['PSUBSCRIBE *', true],
  ['PSUBSCRIBE __k?y*', true],
  ['CLIENT TRACKING on', false],
  ['PSUBSCRIBE news:*', false],
])('%s may show any key, and is audited: %s', (command, isAudited) => {
  const server = new Server();
  server.access.audit.setRules([{ prefix: 'payment:', user: '', oneIn: 1 }]);
  server.say(server.app('+@all ~* &*'), command);
  expect(server.auditFiles.lines.data).toHaveLength(isAudited ? 1 : 0);
});
