/**
 * Sets up Podman and builds the image with Buildah, for a machine without a Docker engine. It must run in its own namespaces.
 * All of Podman's state is in memory there, so the machine's own images, containers and firewall aren't touched.
 */
import { spawn } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, realpathSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { rootCertificates } from 'node:tls';

import { until } from '../../chaos/processes/process-cluster.js';
import { IMAGE } from '../support/dockerfile.js';
import { execute, IN_OUTER_NETWORK } from '../support/processes/namespaces.js';
import { pace } from '../support/real-time.mjs';
import { attempt, IMAGE_NAME, succeed } from './engine.js';

export const PODMAN_PROGRAMS = ['podman', 'buildah', 'crun', 'iptables', 'debootstrap'];
const STATE_DIRECTORIES = ['/run', '/dev/shm', '/var/lib/containers'];
/** `crun` refuses to run where cgroups of version 2 are mounted next to those of version 1, even if it is to use neither. */
const HYBRID_CGROUPS = '/sys/fs/cgroup/unified';
const HEALTH_CHECK_INTERVAL_MS = 1000;

/** Without cgroups, the containers stay in this process's own, and need neither systemd nor a delegated hierarchy. */
const CONTAINERS_CONF = `[containers]
cgroups = "disabled"
default_ulimits = []
log_driver = "k8s-file"
[engine]
runtime = "crun"
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_backend = "netavark"
network_config_dir = "/run/containers/networks"
`;
const STORAGE_CONF = `[storage]
driver = "overlay"
graphroot = "/var/lib/containers/storage"
runroot = "/run/containers/storage"
`;

function writeFile(file: string, content: string | Buffer): string {
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, content);
  return file;
}

/** Starts Podman's Docker API, and points the programs that this process starts at it. */
export async function startPodman(directory: string): Promise<void> {
  const resolverFile = realpathSync('/etc/resolv.conf');
  const resolver = readFileSync(resolverFile);
  for (const target of [...STATE_DIRECTORIES, ...[HYBRID_CGROUPS].filter(existsSync)])
    execute('mount', '--mkdir', '-t', 'tmpfs', 'tmpfs', target);
  // With systemd, this file is in /run.
  if (!existsSync(resolverFile)) writeFile(resolverFile, resolver);
  const socket = '/run/podman.sock';
  Object.assign(process.env, {
    CONTAINERS_CONF: writeFile(path.join(directory, 'containers.conf'), CONTAINERS_CONF),
    CONTAINERS_STORAGE_CONF: writeFile(path.join(directory, 'storage.conf'), STORAGE_CONF),
    DOCKER_HOST: `unix://${socket}`,
  });
  await succeed(['podman', 'info']);
  spawn('podman', ['system', 'service', '--time=0', `unix://${socket}`], { stdio: 'ignore' });
  await until(() => existsSync(socket), "Podman's API listens");
}

/** Podman leaves the scheduling of health checks to systemd. This runs a container's own check until it has a result. */
export async function scheduleHealthChecks(): Promise<never> {
  for (;;) {
    const { out } = await attempt(['podman', 'ps', '--quiet', '--filter', 'health=starting']);
    for (const id of out.match(/\w+/g) ?? []) await attempt(['podman', 'healthcheck', 'run', id]);
    await pace(HEALTH_CHECK_INTERVAL_MS);
  }
}

/** Pulls the base image, or else assembles one from the same release of Debian and version of Node.js. Says which it was. */
export async function provideBase(directory: string): Promise<string> {
  const pull = ['timeout', '300', 'podman', 'pull', '--quiet', IMAGE.base];
  if ((await attempt([...IN_OUTER_NETWORK, ...pull])).code === 0) return `pulled ${IMAGE.base}`;

  const [, version, release] = /^node:([\d.]+)-(\w+)-slim$/.exec(IMAGE.base) ?? [];
  if (release === undefined) throw new Error(`${IMAGE.base} can be neither pulled nor assembled`);
  const script = `. .ci/tools.sh
    programs=$(from_conda_forge nodejs=${version})
    mount --mkdir -t tmpfs tmpfs "$0"
    debootstrap --variant=minbase ${release} "$0"
    cp -a "$programs/../bin" "$programs/../lib" "$0/usr/local"
    chroot "$0" useradd --uid 1000 --user-group --create-home node
    tar -C "$0" -c . | podman import --quiet --change "ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin" - ${IMAGE.base}
    umount "$0"`;
  await succeed([...IN_OUTER_NETWORK, 'sh', '-euc', script, path.join(directory, 'base')]);
  return `${IMAGE.base} can't be pulled, so it was assembled from Debian's packages and conda-forge's Node.js`;
}

/** Returns the mounts that give the build's npm the same access to the registry as this machine's. They leave no content in the image. */
function registryMounts(directory: string): string[] {
  const extraFile = process.env['NODE_EXTRA_CA_CERTS'];
  const certificates = [...rootCertificates, extraFile ? readFileSync(extraFile, 'utf8') : ''].join('\n');
  const npmrc = `registry=${execute('npm', 'config', 'get', 'registry')}\ncafile=/root/registry.crt\n`;
  return [
    `${writeFile(path.join(directory, 'registry.crt'), certificates)}:/root/registry.crt`,
    `${writeFile(path.join(directory, 'npmrc'), npmrc)}:/root/.npmrc`,
    '/etc/hosts:/etc/hosts',
  ].map((mount) => `--volume=${mount}:ro`);
}

export async function buildWithBuildah(directory: string): Promise<void> {
  // Only Docker's format has a health check.
  const options = ['--format=docker', '--isolation=chroot', '--network=host', '--pull-never'];
  const build = ['buildah', 'bud', ...options, ...registryMounts(directory), '--tag', IMAGE_NAME, '.'];
  await succeed([...IN_OUTER_NETWORK, ...build]);
}
