/**
 * What COMMAND reports about non-data commands. These are the commands that a node handles locally, and commands such
 * as OBJECT that only group subcommands. They are in the registry because scripts check their arity and permissions.
 * The RESP listener implements them.
 */
import { KeyUse } from '../acl/index.js';
import { isWord } from '../../protocol/index.js';
import {
  allKeys,
  allowsNamesLike,
  countedKeys,
  key,
  keysFrom,
  Verdict,
  type AccessCheck,
  type CommandFacts,
  type KeySpec,
} from './command.js';

/**
 * The values that Redis reports. The columns are name, arity, flags, ACL categories not implied by the flags, tips,
 * and key specification. A key specification is `flags:index:kind`. The kind says what the argument at that index is:
 * the only key (`one`), the first of the keys that fill the remaining arguments (`all`), or the number of keys that
 * follow (`count`).
 */
const LINES = `
object -2 - - - -
xgroup -2 - - - -
xinfo -2 - - - -
wait 3 blocking connection request_policy:all_shards,response_policy:agg_min -
waitaof 4 blocking connection request_policy:all_shards,response_policy:agg_min -
discard 1 noscript,loading,stale,fast,allow_busy transaction - -
exec 1 noscript,loading,stale,skip_slowlog transaction - -
multi 1 noscript,loading,stale,fast,allow_busy transaction - -
unwatch 1 noscript,loading,stale,fast,allow_busy transaction - -
watch -2 noscript,loading,stale,fast,allow_busy transaction - RO:1:all
eval -3 noscript,stale,skip_monitor,no_mandatory_keys,movablekeys scripting - RW.access.update:2:count
eval_ro -3 readonly,noscript,stale,skip_monitor,no_mandatory_keys,movablekeys scripting - RO.access:2:count
evalsha -3 noscript,stale,skip_monitor,no_mandatory_keys,movablekeys scripting - RW.access.update:2:count
evalsha_ro -3 readonly,noscript,stale,skip_monitor,no_mandatory_keys,movablekeys scripting - RO.access:2:count
fcall -3 noscript,stale,skip_monitor,no_mandatory_keys,movablekeys scripting - RW.access.update:2:count
fcall_ro -3 readonly,noscript,stale,skip_monitor,no_mandatory_keys,movablekeys scripting - RO.access:2:count
function -2 - - - -
function|delete 3 write,noscript scripting request_policy:all_shards,response_policy:all_succeeded -
function|dump 2 noscript scripting - -
function|flush -2 write,noscript scripting request_policy:all_shards,response_policy:all_succeeded -
function|help 2 loading,stale scripting - -
function|kill 2 noscript,allow_busy scripting request_policy:all_shards,response_policy:one_succeeded -
function|list -2 noscript scripting nondeterministic_output_order -
function|load -3 write,denyoom,noscript scripting request_policy:all_shards,response_policy:all_succeeded -
function|restore -3 write,denyoom,noscript scripting request_policy:all_shards,response_policy:all_succeeded -
function|stats 2 noscript,allow_busy scripting nondeterministic_output,request_policy:all_shards,response_policy:special -
script -2 - - - -
script|debug 3 noscript scripting - -
script|exists -3 noscript scripting request_policy:all_shards,response_policy:agg_logical_and -
script|flush -2 noscript scripting request_policy:all_nodes,response_policy:all_succeeded -
script|help 2 loading,stale scripting - -
script|kill 2 noscript,allow_busy scripting request_policy:all_shards,response_policy:one_succeeded -
script|load 3 noscript,stale scripting request_policy:all_nodes,response_policy:all_succeeded -
psubscribe -2 pubsub,noscript,loading,stale - - -
publish 3 pubsub,loading,stale,fast - - -
pubsub -2 - - - -
pubsub|channels -2 pubsub,loading,stale - - -
pubsub|help 2 loading,stale - - -
pubsub|numpat 2 pubsub,loading,stale - - -
pubsub|numsub -2 pubsub,loading,stale - - -
pubsub|shardchannels -2 pubsub,loading,stale - - -
pubsub|shardnumsub -2 pubsub,loading,stale - - -
punsubscribe -1 pubsub,noscript,loading,stale - - -
spublish 3 pubsub,loading,stale,fast - - not_key:1:one
ssubscribe -2 pubsub,noscript,loading,stale - - not_key:1:all
subscribe -2 pubsub,noscript,loading,stale - - -
sunsubscribe -1 pubsub,noscript,loading,stale - - not_key:1:all
unsubscribe -1 pubsub,noscript,loading,stale - - -
auth -2 noscript,loading,stale,fast,no_auth,allow_busy connection - -
client -2 - - - -
client|caching 3 noscript,loading,stale connection - -
client|getname 2 noscript,loading,stale connection - -
client|getredir 2 noscript,loading,stale connection - -
client|help 2 loading,stale connection - -
client|id 2 noscript,loading,stale connection - -
client|info 2 noscript,loading,stale connection nondeterministic_output -
client|kill -3 admin,noscript,loading,stale connection - -
client|list -2 admin,noscript,loading,stale connection nondeterministic_output -
client|no-evict 3 admin,noscript,loading,stale connection - -
client|no-order 3 noscript,loading,stale connection - -
client|no-touch 3 noscript,loading,stale connection - -
client|pause -3 admin,noscript,loading,stale connection - -
client|reply 3 noscript,loading,stale connection - -
client|setname 3 noscript,loading,stale connection request_policy:all_nodes,response_policy:all_succeeded -
client|setinfo 4 noscript,loading,stale connection request_policy:all_nodes,response_policy:all_succeeded -
client|tracking -3 noscript,loading,stale connection - -
client|trackinginfo 2 noscript,loading,stale connection - -
client|unblock -3 admin,noscript,loading,stale connection - -
client|unpause 2 admin,noscript,loading,stale connection - -
echo 2 loading,stale,fast connection - -
hello -1 noscript,loading,stale,fast,no_auth,allow_busy connection - -
pfselftest 1 admin hyperloglog - -
ping -1 fast connection request_policy:all_shards,response_policy:all_succeeded -
quit -1 noscript,loading,stale,fast,no_auth,allow_busy connection - -
reset 1 noscript,loading,stale,fast,no_auth,allow_busy connection - -
select 2 loading,stale,fast connection - -
session -2 no_auth - - -
session|ack 3 noscript,loading,stale,skip_monitor,skip_slowlog,no_auth connection - -
session|begin -2 noscript,loading,stale,skip_monitor,skip_slowlog,no_auth connection - -
session|cluster 2 noscript,loading,stale,skip_monitor,skip_slowlog,no_auth connection - -
session|continue -2 noscript,loading,stale,skip_monitor,skip_slowlog,no_auth connection - -
session|end -4 noscript,loading,stale,skip_monitor,skip_slowlog,no_auth connection - -
session|health 2 noscript,loading,stale,skip_monitor,skip_slowlog,no_auth connection - -
session|help 2 noscript,loading,stale,skip_monitor,skip_slowlog,no_auth connection - -
session|nodes 2 noscript,loading,stale,skip_monitor,skip_slowlog,no_auth connection - -
session|release 2 noscript,loading,stale,skip_monitor,skip_slowlog,no_auth connection - -
session|script -4 noscript,loading,stale,skip_monitor,skip_slowlog,no_auth connection - -
session|watch 3 noscript,loading,stale,skip_monitor,skip_slowlog,no_auth connection - -
acl -2 - - - -
acl|cat -2 noscript,loading,stale - - -
acl|deluser -3 admin,noscript,loading,stale - request_policy:all_nodes,response_policy:all_succeeded -
acl|dryrun -4 admin,noscript,loading,stale - - -
acl|genpass -2 noscript,loading,stale - - -
acl|getuser 3 admin,noscript,loading,stale - - -
acl|help 2 loading,stale - - -
acl|list 2 admin,noscript,loading,stale - - -
acl|load 2 admin,noscript,loading,stale - - -
acl|log -2 admin,noscript,loading,stale - - -
acl|save 2 admin,noscript,loading,stale - request_policy:all_nodes,response_policy:all_succeeded -
acl|setuser -3 admin,noscript,loading,stale - request_policy:all_nodes,response_policy:all_succeeded -
acl|users 2 admin,noscript,loading,stale - - -
acl|whoami 2 noscript,loading,stale - - -
bgrewriteaof 1 admin,noscript,no_async_loading - - -
bgsave -1 admin,noscript,no_async_loading - - -
command -1 loading,stale connection nondeterministic_output_order -
command|count 2 loading,stale connection - -
command|docs -2 loading,stale connection nondeterministic_output_order -
command|getkeys -3 loading,stale connection - -
command|getkeysandflags -3 loading,stale connection - -
command|help 2 loading,stale connection - -
command|info -2 loading,stale connection nondeterministic_output_order -
command|list -2 loading,stale connection nondeterministic_output_order -
config -2 - - - -
config|get -3 admin,noscript,loading,stale - - -
config|help 2 loading,stale - - -
config|resetstat 2 admin,noscript,loading,stale - request_policy:all_nodes,response_policy:all_succeeded -
config|rewrite 2 admin,noscript,loading,stale - request_policy:all_nodes,response_policy:all_succeeded -
config|set -4 admin,noscript,loading,stale - request_policy:all_nodes,response_policy:all_succeeded -
info -1 loading,stale dangerous nondeterministic_output,request_policy:all_shards,response_policy:special -
lastsave 1 loading,stale,fast admin,dangerous nondeterministic_output -
latency -2 - - - -
latency|doctor 2 admin,noscript,loading,stale - nondeterministic_output,request_policy:all_nodes,response_policy:special -
latency|graph 3 admin,noscript,loading,stale - nondeterministic_output,request_policy:all_nodes,response_policy:special -
latency|help 2 loading,stale - - -
latency|histogram -2 admin,noscript,loading,stale - nondeterministic_output,request_policy:all_nodes,response_policy:special -
latency|history 3 admin,noscript,loading,stale - nondeterministic_output,request_policy:all_nodes,response_policy:special -
latency|latest 2 admin,noscript,loading,stale - nondeterministic_output,request_policy:all_nodes,response_policy:special -
latency|reset -2 admin,noscript,loading,stale - request_policy:all_nodes,response_policy:agg_sum -
lolwut -1 readonly,fast - - -
memory -2 - - - -
memory|doctor 2 - - nondeterministic_output,request_policy:all_shards,response_policy:special -
memory|help 2 loading,stale - - -
memory|malloc-stats 2 - - nondeterministic_output,request_policy:all_shards,response_policy:special -
memory|purge 2 - - request_policy:all_shards,response_policy:all_succeeded -
memory|stats 2 - - nondeterministic_output,request_policy:all_shards,response_policy:special -
module -2 - - - -
module|help 2 loading,stale - - -
module|list 2 admin,noscript - nondeterministic_output_order -
module|load -3 admin,noscript,no_async_loading - - -
module|loadex -3 admin,noscript,no_async_loading - - -
module|unload 3 admin,noscript,no_async_loading - - -
monitor 1 admin,noscript,loading,stale - - -
role 1 noscript,loading,stale,fast admin,dangerous - -
save 1 admin,noscript,no_async_loading,no_multi - - -
slowlog -2 - - - -
slowlog|get -2 admin,loading,stale - request_policy:all_nodes,nondeterministic_output -
slowlog|help 2 loading,stale - - -
slowlog|len 2 admin,loading,stale - request_policy:all_nodes,response_policy:agg_sum,nondeterministic_output -
slowlog|reset 2 admin,loading,stale - request_policy:all_nodes,response_policy:all_succeeded -
time 1 loading,stale,fast - nondeterministic_output -
sentinel -2 - - - -
sentinel|ckquorum 3 noscript,loading,stale connection - -
sentinel|config -2 admin,noscript,loading,stale - - -
sentinel|debug -2 admin,noscript,loading,stale - - -
sentinel|failover -2 admin,noscript,loading,stale - - -
sentinel|flushconfig -2 admin,noscript,loading,stale - - -
sentinel|get-master-addr-by-name 3 noscript,loading,stale connection - -
sentinel|help 2 noscript,loading,stale connection - -
sentinel|master 3 noscript,loading,stale connection - -
sentinel|masters 2 noscript,loading,stale connection - -
sentinel|monitor -2 admin,noscript,loading,stale - - -
sentinel|myid 2 noscript,loading,stale connection - -
sentinel|remove -2 admin,noscript,loading,stale - - -
sentinel|replicas 3 noscript,loading,stale connection - -
sentinel|reset -2 admin,noscript,loading,stale - - -
sentinel|sentinels 3 noscript,loading,stale connection - -
sentinel|set -2 admin,noscript,loading,stale - - -
sentinel|simulate-failure -2 admin,noscript,loading,stale - - -
sentinel|slaves 3 noscript,loading,stale connection - -
asking 1 fast connection - -
cluster -2 - - - -
cluster|addslots -3 admin,stale,no_async_loading - - -
cluster|addslotsrange -4 admin,stale,no_async_loading - - -
cluster|bumpepoch 2 admin,stale,no_async_loading - nondeterministic_output -
cluster|count-failure-reports 3 admin,stale - nondeterministic_output -
cluster|countkeysinslot 3 stale - - -
cluster|delslots -3 admin,stale,no_async_loading - - -
cluster|delslotsrange -4 admin,stale,no_async_loading - - -
cluster|failover -2 admin,stale,no_async_loading - - -
cluster|flushslots 2 admin,stale,no_async_loading - - -
cluster|forget 3 admin,stale,no_async_loading - - -
cluster|getkeysinslot 4 stale - nondeterministic_output -
cluster|help 2 loading,stale - - -
cluster|info 2 stale - nondeterministic_output -
cluster|keyslot 3 stale - - -
cluster|links 2 stale - nondeterministic_output -
cluster|meet -4 admin,stale,no_async_loading - - -
cluster|migration -4 admin,stale,no_async_loading - - -
cluster|myid 2 stale - - -
cluster|myshardid 2 stale - nondeterministic_output -
cluster|nodes 2 stale - nondeterministic_output -
cluster|replicas 3 admin,stale - nondeterministic_output -
cluster|replicate 3 admin,stale,no_async_loading - - -
cluster|reset -2 admin,noscript,stale - - -
cluster|saveconfig 2 admin,stale,no_async_loading - - -
cluster|set-config-epoch 3 admin,stale,no_async_loading - - -
cluster|setslot -4 admin,stale,no_async_loading - - -
cluster|shards 2 loading,stale - nondeterministic_output -
cluster|slaves 3 admin,stale - nondeterministic_output -
cluster|slot-stats -4 loading,stale - nondeterministic_output,request_policy:all_shards -
cluster|slots 2 loading,stale - nondeterministic_output -
cluster|syncslots -3 admin,stale,no_async_loading - nondeterministic_output -
readonly 1 loading,stale,fast connection - -
readwrite 1 loading,stale,fast connection - -
`;

/**
 * With BCAST, a client receives the names of keys that it hasn't read, so its user must be allowed to see those names.
 */
const checkTracking: AccessCheck = (grant, args, budget) => {
  let isBroadcast = false;
  let hasPrefix = false;
  for (let at = 3; at < args.count; at++) {
    isBroadcast ||= isWord(args, at, 'bcast');
    if (!isWord(args, at, 'prefix') || at + 1 === args.count) continue;
    if (!allowsNamesLike(grant, args, ++at, budget)) return Verdict.otherKeysDenied;
    hasPrefix = true;
  }
  return !isBroadcast || hasPrefix || grant.allowsAllKeys(KeyUse.none)
    ? Verdict.allowed
    : Verdict.otherKeysDenied;
};

function channels(countMax: number, test: 'allowsChannel' | 'allowsChannelPattern'): AccessCheck {
  return (grant, args, budget) => {
    for (let at = 1; at < args.count && at <= countMax; at++) {
      if (!grant[test](args.bytes, args.start(at), args.end(at), budget)) return at;
    }
    return Verdict.allowed;
  };
}

const ACCESS_CHECKS = new Map<string, AccessCheck>([
  ['client|tracking', checkTracking],
  ['monitor', allKeys(KeyUse.read)],
  ['slowlog|get', allKeys(KeyUse.read)],
  ['publish', channels(1, 'allowsChannel')],
  ['spublish', channels(1, 'allowsChannel')],
  ['subscribe', channels(Infinity, 'allowsChannel')],
  ['ssubscribe', channels(Infinity, 'allowsChannel')],
  ['psubscribe', channels(Infinity, 'allowsChannelPattern')],
]);

export const NODE_COMMANDS: readonly CommandFacts[] = LINES.trim().split('\n').map(readLine);

function readLine(line: string): CommandFacts {
  const [name = '', arity, ...columns] = line.split(' ');
  const [flags = [], categories = [], tips = [], keys = []] = columns.map((column) =>
    column === '-' ? [] : column.split(','),
  );
  const checkAccess = ACCESS_CHECKS.get(name);
  return { name, arity: Number(arity), flags, categories, tips, keys: keys.map(readKeySpec), checkAccess };
}

function readKeySpec(text: string): KeySpec {
  const [flags = '', at, kind] = text.split(':');
  const create = kind === 'one' ? key : kind === 'all' ? keysFrom : countedKeys;
  return create(Number(at), flags.replaceAll('.', ' '));
}
