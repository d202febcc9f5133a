/** docker-compose.yml agrees with the image and the nodes' settings. `npm run e2e -- containers` runs it. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { parse } from 'yaml';

import { loadSettings } from '../../../src/foundation/settings/index.js';
import { IMAGE } from '../../support/dockerfile.js';

interface Service {
  readonly build?: string;
  readonly image: string;
  readonly pull_policy?: string;
  readonly depends_on?: object;
  readonly environment?: Readonly<Record<string, string>>;
  readonly ports?: readonly string[];
}

const NODES = ['n1', 'n2', 'n3'] as const;
const { services } = parse(readFileSync('docker-compose.yml', 'utf8'), { merge: true }) as {
  services: Record<string, Service>;
};

it('publishes and scrapes the ports that a node listens on in its container', () => {
  const scraped = readFileSync('deploy/prometheus/prometheus.yml', 'utf8');
  for (const name of NODES) {
    const environment = { ...IMAGE.environment, ...services[name]?.environment };
    const read = loadSettings({ flags: new Map(), environment, file: null, stored: null });
    expect(read).toMatchObject({
      ok: true,
      loaded: {
        settings: {
          data: '/data',
          resp: [
            { address: '0.0.0.0:7379', routing: 'forward' },
            { address: '0.0.0.0:7479', routing: 'moved' },
            { address: '0.0.0.0:7529', routing: 'sentinel' },
          ],
          http: '0.0.0.0:7700',
        },
        warnings: [],
      },
    });
    const inside = services[name]?.ports?.map((port) => port.split(':')[2]) ?? [];
    expect(inside).toEqual(['7600', '7379', '7479', '7529', '7700']);
    expect(IMAGE.ports).toEqual(expect.arrayContaining(inside));
    expect(scraped).toContain(`'${name}:7700'`);
  }
  const published = Object.values(services).flatMap((service) => service.ports ?? []);
  const outside = published.map((port) => /^127\.0\.0\.1:(\d+):/.exec(port)?.[1]);
  expect(outside).not.toContain(undefined);
  expect(new Set(outside).size).toBe(published.length);
});

it('builds the image in one service, which the others wait for instead of pulling the image', () => {
  const users = Object.entries(services).filter(([, { image }]) => image === services['token']?.image);
  expect(users.filter(([, { build }]) => build !== undefined).map(([name]) => name)).toEqual(['token']);
  const waitsForBuild = (name: string): boolean =>
    name === 'token' || Object.keys(services[name]?.depends_on ?? {}).some(waitsForBuild);
  for (const [name, service] of users)
    expect([name, service.pull_policy, waitsForBuild(name)]).toEqual([name, 'never', true]);
});
