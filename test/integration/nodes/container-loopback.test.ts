/** In a container, a published port doesn't reach a loopback address, so a process that listens only there warns. */
import { afterEach, beforeEach, expect, it } from 'vitest';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import { Sandbox } from '../../../chaos/processes/process-cluster.js';
import { isHiddenInContainer } from '../../../src/foundation/settings/index.js';

const IN_CONTAINER = { container: 'oci', KUBERNETES_SERVICE_HOST: undefined };

let sandbox: Sandbox;
beforeEach(() => {
  sandbox = new Sandbox();
});
afterEach(() => sandbox.close());

it('a server and a proxy say how to listen for clients outside their container', async () => {
  const [grpc, peer, resp, http, proxy] = (await freePorts(5)).map((port) => `127.0.0.1:${port}`);
  const start = (command: string) => sandbox.start(command.split(' '), { env: IN_CONTAINER });
  const addresses = `--grpc ${grpc} --peer ${peer} --resp ${resp} --http ${http}`;
  await start(`server --single --data data ${addresses}`).untilPrinted('add --grpc 0.0.0.0:7600');
  await start(`proxy --nodes ${resp} --listen ${proxy}`).untilPrinted('pass --listen 0.0.0.0');
});

it('there is no warning outside a container, or if any address is reachable', () => {
  expect(isHiddenInContainer(['127.0.0.1:7600', '[::1]:7379'], IN_CONTAINER)).toBe(true);
  expect(isHiddenInContainer(['127.0.0.1:7600'], {})).toBe(false);
  expect(isHiddenInContainer(['127.0.0.1:7600', '0.0.0.0:7379'], IN_CONTAINER)).toBe(false);
});
