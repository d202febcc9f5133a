/** ACL checks for the keys that follow the STREAMS keyword. */
import { expect, test } from 'vitest';

import { RespHarness } from './resp-harness.js';

test.each([
  ['XREAD STREAMS open 0', '*1'],
  ['XREAD COUNT 1 STREAMS secret 0', '-NOPERM'],
  ['XREAD BLOCK 0 STREAMS open secret 0 0', '-NOPERM'],
  ['XREADGROUP GROUP streams streams STREAMS open >', '*1'],
  ['XREADGROUP COUNT 1 GROUP streams streams STREAMS secret >', '-NOPERM'],
  ['XREADGROUP GROUP streams open STREAMS secret >', '-NOPERM'],
  ['XREAD STREAMS shown 0', '*1'],
  ['XREADGROUP GROUP streams c STREAMS shown >', '-NOPERM'],
])('%s is answered with %s', (command, reply) => {
  const harness = new RespHarness();
  const client = harness.connect();
  for (const key of ['open', 'secret', 'shown'])
    harness.ask(client, `XADD ${key} 1 f v\r\nXGROUP CREATE ${key} streams 0\r\n`);
  harness.askAndWait(client, 'ACL SETUSER ann on nopass +@all ~open %R~shown\r\nAUTH ann x\r\n');
  expect(harness.ask(client, `${command}\r\n`).split(/\s/)[0]).toBe(reply);
});
