/** The roles that every cluster has. */

/** What client libraries send by themselves, whatever the program does. */
const CONNECTION = '+@connection +info +time +cluster +acl|whoami';
const READ =
  '+@read +@transaction +eval_ro +evalsha_ro +script|load +script|exists +@pubsub -publish -spublish';
const MONITOR =
  `${CONNECTION} -@admin +quorate|status +quorate|metrics +quorate|events +config|get +client|list +dbsize ` +
  '+role +lastsave +memory +latency -latency|reset +slowlog|len';
const OPERATE =
  '+quorate|manage +quorate|upgrade +config +client +latency +slowlog|reset +save +bgsave +bgrewriteaof';

/** The commands of a program that reads and writes. Its patterns of keys say where it may do which. */
export const DATA_COMMANDS =
  `${CONNECTION} +@read +@write +@transaction +@scripting +@pubsub -@admin -flushall -flushdb -swapdb -script|flush`.split(
    ' ',
  );

/** The rules of each role, by its name. */
export const BUILT_IN_ROLES: ReadonlyMap<string, readonly string[]> = new Map([
  ['admin', ['~*', '&*', '+@all']],
  ['operator', `${MONITOR} ${OPERATE}`.split(' ')],
  ['writer', ['~*', '&*', ...DATA_COMMANDS]],
  ['reader', `%R~* &* ${CONNECTION} ${READ} -@admin`.split(' ')],
  ['monitor', MONITOR.split(' ')],
]);
