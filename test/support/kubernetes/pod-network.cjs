// oxlint-disable typescript/no-require-imports -- `--require` needs CommonJS
/**
 * Gives a Node.js process the network of a pod, without root. It is preloaded into every container (see network.ts).
 *
 * The process sees pod addresses such as 10.1.2.3, while its sockets really use 127.1.2.3. Quorate trusts loopback
 * clients more than others, so pods that saw each other as 127.x.y.z would hide mistakes in the chart.
 */
const dns = require('node:dns');
const { readFileSync } = require('node:fs');
const { isIP } = require('node:net');

const { file, podIp, namespace } = JSON.parse(process.env.POD_NETWORK);
const subnet = podIp.replace(/\d+$/, '');
const SEARCH_SUFFIXES = [`.${namespace}.svc.cluster.local`, '.svc.cluster.local', '.cluster.local', ''];

const readTable = () => JSON.parse(readFileSync(file, 'utf8'));
const toReal = (ip) => ip.replace(/^10\./, '127.');

async function lookup(name, options) {
  const { names } = readTable();
  const candidates = name.endsWith('.') ? [name.slice(0, -1)] : SEARCH_SUFFIXES.map((end) => name + end);
  const ips = isIP(name) ? [name] : candidates.map((candidate) => names[candidate]).find(Boolean);
  if (ips === undefined)
    throw Object.assign(new Error(`getaddrinfo ENOTFOUND ${name}`), { code: 'ENOTFOUND', hostname: name });
  const records = ips.map((address) => ({ address, family: isIP(address) }));
  return options?.all ? records : records[0];
}

// Quorate applies the search domains itself (see network.ts), and asks for exact names.
const exactly = (name) => lookup(name.replace(/\.?$/, '.'), { all: true });
dns.promises.Resolver.prototype.resolve4 = async (name) =>
  (await exactly(name)).map(({ address }) => address);
dns.promises.Resolver.prototype.resolve6 = async () => [];
dns.promises.lookup = lookup;
dns.lookup = (name, options, done = options) =>
  void lookup(name, options).then(
    (found) =>
      process.nextTick(done, null, ...(Array.isArray(found) ? [found] : [found.address, found.family])),
    (error) => process.nextTick(done, error),
  );

// Every TCP socket, including those of TLS, HTTP and gRPC, goes through these methods.
const tcp = process.binding('tcp_wrap').TCP.prototype;
const { UV_ECONNREFUSED, UV_ENETUNREACH } = process.binding('uv');
const { bind, connect } = tcp;

tcp.bind = tcp.bind6 = function (ip, port) {
  // A listener on the pod's loopback address must not be reachable by other pods, and that isn't simulated.
  if (!['0.0.0.0', '::', podIp].includes(ip)) throw new Error(`a simulated pod can't listen on ${ip}`);
  return bind.call(this, toReal(podIp), port, 0);
};

tcp.connect6 = () => UV_ENETUNREACH;
tcp.connect = function (request, ip, port) {
  if (ip === '127.0.0.1')
    return bind.call(this, ip, 0, 0) || connect.call(this, request, toReal(podIp), port);
  if (!ip.startsWith(subnet)) return UV_ENETUNREACH;
  // Like kube-proxy, send a connection to a service's address to one of its ready pods.
  const backends = readTable().services[`${ip}:${port}`] ?? [{ ip, port }];
  const backend = backends[Math.floor(Math.random() * backends.length)];
  if (backend === undefined) return UV_ECONNREFUSED;
  return (
    bind.call(this, toReal(podIp), 0, 0) || connect.call(this, request, toReal(backend.ip), backend.port)
  );
};

for (const name of ['getpeername', 'getsockname']) {
  const original = tcp[name];
  tcp[name] = function (out) {
    const status = original.call(this, out);
    if (out.address?.startsWith(toReal(subnet))) out.address = out.address.replace(/^127\./, '10.');
    return status;
  };
}
