/** The one difference between the stream replies of Redis 8.6, which Quorate reports, and Redis 8.8, which tests run. */

/** Removes the field `nacked-count` from each group in `XINFO STREAM FULL` that has no released entries. */
export function withoutEmptyNackedCount(reply: string): string {
  return reply.replace(
    /(\*16|%8)(\r\n\$4\r\nname\r\n(?:[^\r]*\r\n){10,16}?\$9\r\npel-count\r\n:\d+\r\n)\$12\r\nnacked-count\r\n:0\r\n/g,
    (_, head: string, fields: string) => (head === '%8' ? '%7' : '*14') + fields,
  );
}
