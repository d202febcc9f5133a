/**
 * The import rule, for dependency-cruiser: a module imports only earlier modules that its row names, through their
 * index.ts. docs/architecture.md lists the modules in the same order. test/structure/structure.test.ts checks the
 * sources, and proves on small breaking trees that each rule catches what it is for.
 */

/** What each module may import. The name of a directory, such as `shard`, stands for all of its modules. */
const IMPORTS = {
  'foundation/base': [],
  'foundation/ports': ['base'],
  'foundation/topology': ['base'],
  'foundation/settings': ['base', 'ports'],
  'foundation/cache-codec': ['base'],

  'shard/compute': ['base'],
  'shard/rdb': ['base'],
  'shard/protocol': ['base', 'compute'],
  'shard/store': ['base', 'ports', 'compute', 'protocol'],
  'shard/lua': ['base', 'ports', 'compute', 'protocol'],
  'shard/kv': ['base', 'ports', 'shard'],

  'replication/raft': ['base'],
  'replication/codec': ['foundation', 'raft'],
  'replication/storage': ['foundation', 'replication'],
  'replication/group': ['foundation', 'protocol', 'replication'],
  'replication/shard-replica': ['foundation', 'shard', 'replication'],
  'replication/host': ['foundation', 'protocol', 'replication'],

  'cluster/meta': ['base', 'ports'],
  'cluster/bus': ['foundation', 'shard', 'replication'],
  'cluster/coordinator': ['foundation', 'shard', 'replication', 'meta'],
  'cluster/membership': ['foundation', 'shard', 'replication', 'cluster'],
  'cluster/replicas': ['foundation', 'shard', 'replication', 'cluster'],

  client: ['base', 'ports', 'topology', 'cache-codec'],
  operations: ['foundation', 'shard', 'codec', 'meta', 'client'],

  'server/access': ['foundation', 'shard'],
  'server/gateway': ['foundation', 'shard', 'replication', 'bus'],
  'server/api': ['foundation', 'shard', 'replication', 'cluster', 'client', 'operations', 'server'],
  'server/admin': ['foundation', 'shard', 'replication', 'cluster', 'server'],
  'server/monitor': ['foundation', 'shard', 'replication', 'cluster', 'access', 'gateway', 'api'],
  'server/node': ['foundation', 'shard', 'replication', 'cluster', 'server'],

  proxy: ['base', 'ports', 'protocol', 'kv', 'api'],
  cli: ['foundation', 'codec', 'client', 'operations', 'access', 'api', 'proxy'],
  adapters: ['foundation', 'codec'],
  roots: [
    'foundation',
    'shard',
    'replication',
    'cluster',
    'client',
    'operations',
    'server',
    'proxy',
    'cli',
    'adapters',
  ],
};

/** npm packages outside adapters/: who may use which. */
const PACKAGES = {
  'foundation/base': ['lz4js'],
  'foundation/settings': ['zod', 'yaml'],
  'server/api': ['zod'],
  cli: ['commander'],
};

/** Entries besides a module's index.ts: parts that the SDK or a command's help uses, and that must not bring the rest along. */
const SECOND_ENTRIES =
  '^src/(foundation/base/(addresses|compression|errors|protobuf|text-files|units)|shard/kv/acl|adapters/(disk/backup|certificates|control|platform|sdk|tar)|foundation/settings/(flags|rules))/index\\.ts$';

/** What the front ends may know of the gateway. It has no way to group keys by shard, or to wait for a key. */
const GATEWAY_PORT = '^src/server/gateway/port\\.ts$';

/** Each operation is loaded only when it is needed, so `operations` has no index: its top-level files are its entries. */
const OPERATIONS = '^src/operations/[^/]+\\.ts$';

const MODULES = Object.keys(IMPORTS);
const isNamed = (module, names) => [module, ...module.split('/')].some((name) => names.includes(name));
const anyOf = (names, among = MODULES) =>
  `^src/(${among.filter((module) => isNamed(module, names)).join('|')})/`;
const INDEX = `${anyOf(MODULES)}index\\.ts$`;

const importRules = MODULES.map((module, i) => ({
  name: `imports-of-${module}`,
  severity: 'error',
  from: { path: anyOf([module]) },
  to: { path: '^src/', pathNot: anyOf([module, ...IMPORTS[module]], MODULES.slice(0, i + 1)) },
}));

const packageRules = MODULES.filter((module) => module !== 'adapters').map((module) => ({
  name: `packages-${module}`,
  severity: 'error',
  from: { path: anyOf([module]) },
  to: {
    path: 'node_modules/',
    ...(PACKAGES[module] ? { pathNot: `node_modules/(${PACKAGES[module].join('|')})/` } : {}),
  },
}));

module.exports = {
  forbidden: [
    ...importRules,
    ...packageRules,
    {
      name: 'no-circle',
      severity: 'error',
      comment: 'Not by types alone either: whoever reads one file of a circle has to read them all',
      from: {},
      to: { circular: true },
    },
    {
      name: 'ports-as-types',
      severity: 'error',
      comment: 'The state machines are pure, so they import only types from ports',
      from: { path: anyOf(['shard', 'meta']) },
      to: { path: anyOf(['ports']), dependencyTypesNot: ['type-only'] },
    },
    {
      name: 'through-the-index',
      severity: 'error',
      from: { path: anyOf(MODULES) },
      to: {
        path: '^src/[^/]+/.',
        pathNot: ['^src/$1/', INDEX, SECOND_ENTRIES, OPERATIONS, GATEWAY_PORT],
      },
    },
    {
      name: 'through-the-index-from-roots',
      severity: 'error',
      from: { path: '^src/[^/]+\\.ts$' },
      to: { path: '^src/[^/]+/.', pathNot: [anyOf(['roots']), INDEX, SECOND_ENTRIES] },
    },
    {
      name: 'front-ends-see-the-gateway-port',
      severity: 'error',
      comment: 'Routing, fan-out, transactions and blocking belong to the gateway',
      from: { path: anyOf(['api']) },
      to: { path: anyOf(['gateway']), pathNot: GATEWAY_PORT },
    },
    {
      name: 'cache-codec-users',
      severity: 'error',
      comment: 'Only the two ends of a connection know the public protocol',
      from: {
        path: '^src/[^/]+/',
        pathNot: [anyOf(['cache-codec', 'client', 'api', 'node', 'adapters'])],
      },
      to: { path: anyOf(['cache-codec']) },
    },
    {
      name: 'node-at-the-edge',
      severity: 'error',
      comment: 'Only adapters, operations, the command line and the roots touch Node',
      from: { path: '^src/[^/]+/', pathNot: anyOf(['adapters', 'operations', 'cli', 'roots']) },
      to: { dependencyTypes: ['core'] },
    },
    {
      name: 'every-file-is-in-a-module',
      severity: 'error',
      from: { path: '^src/[^/]+/', pathNot: anyOf(MODULES) },
      to: {},
    },
    {
      name: 'resolvable',
      severity: 'error',
      from: { path: '^src/' },
      to: { couldNotResolve: true },
    },
  ],
  options: {
    doNotFollow: { path: 'node_modules' },
    tsPreCompilationDeps: true,
    skipAnalysisNotInRules: true,
    enhancedResolveOptions: {
      extensions: ['.ts', '.js', '.json'],
      exportsFields: ['exports'],
      conditionNames: ['import', 'node', 'default', 'types'],
    },
  },
};
