/**
 * The import rule, for dependency-cruiser: a directory imports only directories of a lower level, through their index.ts,
 * so that a circle can't be. The levels are the table of docs/architecture.md. test/structure/structure.test.ts holds
 * the tree to it, and proves on small breaking trees that each rule catches what it is for.
 */
const LEVELS = {
  base: 0,
  ports: 1,
  settings: 1,
  raft: 1,
  compute: 1,
  rdb: 1,
  meta: 1,
  topology: 1,
  'cache-codec': 1,
  protocol: 2,
  store: 3,
  lua: 3,
  kv: 4,
  codec: 5,
  access: 5,
  storage: 6,
  adapters: 6,
  group: 7,
  host: 8,
  coordinator: 9,
  bus: 9,
  gateway: 10,
  membership: 10,
  client: 10,
  replicas: 11,
  operations: 11,
  api: 12,
  monitor: 13,
  admin: 13,
  proxy: 13,
  node: 14,
  cli: 14,
  roots: 15,
};

/** The replicated state machines are told of the world by its types alone. */
const TYPES_OF_PORTS = ['store', 'lua', 'kv', 'meta'];

/** Besides the lower levels' rule: all that these may see. */
const ONLY = {
  raft: ['base'],
  topology: ['base'],
  compute: ['base'],
  rdb: ['base'],
  protocol: ['base', 'compute'],
  store: ['base', 'ports', 'compute', 'protocol'],
  lua: ['base', 'ports', 'compute', 'protocol'],
  kv: ['base', 'ports', 'compute', 'rdb', 'protocol', 'store', 'lua'],
  meta: ['base', 'ports'],
  client: ['base', 'ports', 'cache-codec', 'topology'],
  operations: [
    'base',
    'ports',
    'settings',
    'compute',
    'rdb',
    'protocol',
    'store',
    'lua',
    'kv',
    'meta',
    'topology',
    'codec',
    'client',
  ],
  proxy: ['base', 'ports', 'protocol', 'kv', 'api'],
};

/** npm packages outside adapters/: who may use which. */
const PACKAGES = { settings: ['zod', 'yaml'], api: ['zod'], cli: ['commander'] };

/** Entries besides a directory's index.ts: parts that the SDK or a command's help uses, and that must not bring the rest along. */
const SECOND_ENTRIES =
  '^src/(foundation/base/(addresses|errors|protobuf)|shard/kv/acl|adapters/(disk/backup|certificates|control|platform|sdk|tar)|foundation/settings/(flags|rules))/index\\.ts$';

/** What the front ends may know of the gateway. It has no way to group keys by shard, or to wait for a key. */
const GATEWAY_PORT = '^src/server/gateway/port\\.ts$';

/** Each operation is loaded only when it is needed, so `operations` has no index: its top-level files are its entries. */
const OPERATIONS = '^src/operations/[^/]+\\.ts$';

const directories = Object.keys(LEVELS);
const PARENTS = {
  foundation: ['base', 'ports', 'topology', 'settings', 'cache-codec'],
  shard: ['compute', 'rdb', 'protocol', 'store', 'lua', 'kv'],
  replication: ['raft', 'codec', 'storage', 'group', 'host'],
  cluster: ['meta', 'bus', 'coordinator', 'membership', 'replicas'],
  server: ['access', 'gateway', 'api', 'admin', 'monitor', 'node'],
};
const pathOf = (name) =>
  [...Object.keys(PARENTS).filter((parent) => PARENTS[parent].includes(name)), name].join('/');
const anyOf = (names) => `^src/(${names.map(pathOf).join('|')})/`;
const INDEX = `${anyOf(directories)}index\\.ts$`;

function notLower(directory) {
  return directories.filter((other) => {
    if (other === directory) return false;
    if (other === 'ports' && (TYPES_OF_PORTS.includes(directory) || directory === 'settings')) return false;
    return LEVELS[other] >= LEVELS[directory];
  });
}

const levelRules = directories.map((directory) => ({
  name: `lower-levels-only-${directory}`,
  severity: 'error',
  from: { path: anyOf([directory]) },
  to: { path: anyOf(notLower(directory)) },
}));

const onlyRules = Object.entries(ONLY).map(([directory, allowed]) => ({
  name: `sees-only-${directory}`,
  severity: 'error',
  from: { path: anyOf([directory]) },
  to: { path: '^src/', pathNot: anyOf([...allowed, directory]) },
}));

const packageRules = directories
  .filter((directory) => directory !== 'adapters')
  .map((directory) => ({
    name: `packages-${directory}`,
    severity: 'error',
    from: { path: anyOf([directory]) },
    to: {
      path: 'node_modules/',
      ...(PACKAGES[directory] ? { pathNot: `node_modules/(${PACKAGES[directory].join('|')})/` } : {}),
    },
  }));

module.exports = {
  forbidden: [
    ...levelRules,
    ...onlyRules,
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
      from: { path: anyOf(TYPES_OF_PORTS) },
      to: { path: anyOf(['ports']), dependencyTypesNot: ['type-only'] },
    },
    {
      name: 'adapters-from-roots',
      severity: 'error',
      from: { path: '^src/[^/]+/', pathNot: anyOf(['adapters', 'roots']) },
      to: { path: '^src/adapters/' },
    },
    {
      name: 'nobody-imports-roots',
      severity: 'error',
      from: { path: '^src/[^/]+/' },
      to: { path: '^src/[^/]+\\.ts$' },
    },
    {
      name: 'through-the-index',
      severity: 'error',
      from: { path: anyOf(directories) },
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
      name: 'cache-codec-sees-base-alone',
      severity: 'error',
      comment: 'It is in the import graph of the SDK',
      from: { path: anyOf(['cache-codec']) },
      to: { path: '^src/', pathNot: anyOf(['cache-codec', 'base']) },
    },
    {
      name: 'cache-codec-users',
      severity: 'error',
      comment:
        'The public protocol is spoken at the front: nobody below knows it, codec/index.ts least of all',
      from: {
        path: '^src/[^/]+/',
        pathNot: [anyOf(['cache-codec', 'client', 'api', 'node', 'adapters'])],
      },
      to: { path: anyOf(['cache-codec']) },
    },
    {
      name: 'client-sees-cache-codec-alone',
      severity: 'error',
      comment: 'The rest of codec brings raft along',
      from: { path: '^src/client/' },
      to: { path: anyOf(['codec']) },
    },
    {
      name: 'node-at-the-edge',
      severity: 'error',
      comment: 'Only adapters, operations, the command line and the roots touch Node',
      from: { path: '^src/[^/]+/', pathNot: anyOf(['adapters', 'operations', 'cli', 'roots']) },
      to: { dependencyTypes: ['core'] },
    },
    {
      name: 'every-folder-has-a-level',
      severity: 'error',
      from: { path: '^src/[^/]+/', pathNot: anyOf(directories) },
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
