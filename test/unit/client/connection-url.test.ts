/** Connection URLs: what they mean, and that no error reveals a password. */
import { inspect } from 'node:util';
import { expect, it } from 'vitest';
import { optionsOfUrl } from '../../../src/client/index.js';
import { connect, type ConnectOptions } from '../../../src/roots/sdk.js';

it.each([
  ['quorate://db', { endpoints: ['db:7600'] }],
  ['quorate://a:1,[::1],[::2]:3/', { endpoints: ['a:1', '[::1]:7600', '[::2]:3'] }],
  ['quorate://app:p%40ss:w@rd@a', { endpoints: ['a:7600'], user: 'app', password: 'p@ss:w@rd' }],
  [
    'quorate://:pw@a?name=web-1&deadline=2s',
    { endpoints: ['a:7600'], password: 'pw', name: 'web-1', deadline: 2000 },
  ],
  ['quorates://a?token=t+1=', { endpoints: ['a:7600'], token: 't+1=', tls: {} }],
  [
    'quorates://a?ca=/ca.pem&cert=c&key=k',
    { endpoints: ['a:7600'], tls: { ca: '/ca.pem', cert: 'c', key: 'k' } },
  ],
])('%s is parsed', (url, options) => {
  expect(optionsOfUrl(url)).toEqual(options);
});

it("options override the URL, but undefined options don't, and TLS stays on", () => {
  const options = { name: 'b', password: undefined, tls: { ca: undefined as never, cert: 'c', key: 'k' } };
  expect(optionsOfUrl('quorates://u:p@a?name=a&ca=x', options)).toMatchObject({
    name: 'b',
    password: 'p',
    tls: { ca: 'x', cert: 'c' },
  });
  expect(() => optionsOfUrl('quorates://a', { tls: false })).toThrow('tls: false');
});

it.each([
  ['redis://u:hunter2@a', 'gRPC port'],
  ['u:hunter2@a:7600', 'must start with'],
  ['quorate://u:hunter2', 'host 1'],
  ['quorate://u:hunter2@a,b:99999', 'host 2'],
  ['quorate://u:hunter2@', 'host 1'],
  ['quorate://u:hunter2/x@a', 'percent-encode'],
  ['quorate://u:1?hunter2@a', 'percent-encode'],
  ['quorate://u:1#hunter2@a', 'percent-encode'],
  ['quorate://u:hunter2%@a', 'invalid %'],
  ['quorate://a?hunter2', 'unknown parameter'],
  ['quorate://a?token=hunter2&token=b', 'twice'],
  ['quorate://a?deadline=hunter2', 'duration'],
  ['quorate://a?key=hunter2', 'require quorates://'],
  ['quorate://hunter2@a', 'password'],
  ['quorate://u:hunter2@a?name=a%20b', 'without spaces'],
  [{ endpoints: ['quorate://u:hunter2@a:1'] }, 'first argument'],
  [{ endpoints: 'u:hunter2@a:1' }, 'first argument'],
])('%j is rejected without revealing the password', async (target, problem) => {
  const error: unknown = await connect(target as ConnectOptions).catch((error: unknown) => error);
  expect(error).toMatchObject({ code: 'INVALID_ARGUMENT', message: expect.stringContaining(problem) });
  expect(inspect(error)).not.toContain('hunter2');
});
