/** Compares HELP replies with those of Redis, whose descriptions are worded differently. */

/**
 * Removes the indented descriptions from a well-formed HELP reply, which leaves its title and syntax lines. Quorate has
 * its own descriptions, so the recordings don't contain those of Redis. Any other reply is returned unchanged.
 */
export function withoutHelpDescriptions(reply: string): string {
  const [header, ...lines] = reply.split('\r\n').slice(0, -1);
  const isHelp =
    header === `*${lines.length}` &&
    lines[0]?.endsWith('Subcommands are:') === true &&
    lines.every((line) => line.startsWith('+'));
  if (!isHelp) return reply;
  const syntax = lines.filter((line) => !line.startsWith('+ '));
  return [`*${syntax.length}`, ...syntax, ''].join('\r\n');
}
