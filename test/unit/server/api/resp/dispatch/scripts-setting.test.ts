/** The cluster setting `scripts.enabled`. */
import { expect, it } from 'vitest';
import { RespHarness } from '../resp-harness.js';

const DISABLED =
  'ERR scripts are disabled in this cluster; enable them with: quorate config set scripts.enabled true\r\n';
const DIGEST = 'a'.repeat(40);

it.each([
  'EVAL return 0',
  'EVAL_RO return 0',
  `EVALSHA ${DIGEST} 0`,
  `EVALSHA_RO ${DIGEST} 0`,
  'SCRIPT LOAD return',
])('%s is rejected while scripts are disabled, and aborts a transaction', (command) => {
  const harness = new RespHarness();
  const client = harness.connect();
  harness.scriptsEnabled = false;
  expect(harness.ask(client, `${command}\r\n`)).toBe(`-${DISABLED}`);
  expect(harness.ask(client, `MULTI\r\nSET a 1\r\n${command}\r\nEXEC\r\n`)).toContain(
    `-${DISABLED}-EXECABORT`,
  );
  expect(harness.gateway.submitted).toBe(0);
});

it('a transaction applies nothing if scripts were disabled after its script was queued', () => {
  const harness = new RespHarness();
  const client = harness.connect();
  harness.ask(client, 'MULTI\r\nSET a 1\r\nEVAL return 0\r\n');
  harness.scriptsEnabled = false;
  expect(harness.ask(client, 'EXEC\r\nGET a\r\n')).toBe(`-${DISABLED}$-1\r\n`);
});

it('SCRIPT EXISTS and SCRIPT FLUSH still work, and scripts run again once they are enabled', () => {
  const harness = new RespHarness();
  const client = harness.connect();
  harness.scriptsEnabled = false;
  expect(harness.ask(client, `SCRIPT EXISTS ${DIGEST}\r\nSCRIPT FLUSH\r\n`)).toBe('*1\r\n:0\r\n+OK\r\n');
  harness.scriptsEnabled = true;
  expect(harness.ask(client, 'EVAL "return 1" 0\r\n')).toBe(':1\r\n');
});
