/**
 * The pages of the package `@quorate/client`: its README, and a copy of each page that the README links to. Links between
 * them work without the repository. Other links lead to the repository's web page, or become text while it has none.
 */
import path from 'node:path';

const README_SOURCE = 'docs/get-started/client-package.md';
/** Code comes first, so that nothing in it is taken for a link. */
const CODE_OR_LINK =
  /^ *```[^]*?^ *```|`[^`]*`|!?\[((?:[^[\]]|\[[^\]]*\])*)\]\((?![a-z]+:|#)([^)\s#]+)(#[^)\s]*)?\)/gm;

const resolve = (page, target) => path.posix.join(path.posix.dirname(page), target);

/** Returns each page's text by its path in the package. `read` takes a path from the repository's root. */
export function clientPages(read, { version, repository }) {
  const site = repository?.url.replace(/^git\+|\.git$/g, '');
  const linked = [...read(README_SOURCE).matchAll(CODE_OR_LINK)]
    .filter(([, , target]) => target?.endsWith('.md'))
    .map(([, , target]) => resolve(README_SOURCE, target));
  const places = new Map([...linked.map((page) => [page, `dist/${page}`]), [README_SOURCE, 'README.md']]);
  const rewrite = (page, place) =>
    read(page).replaceAll(CODE_OR_LINK, (code, text, target, anchor = '') => {
      if (target === undefined) return code;
      const file = resolve(page, target);
      // A registry shows the README without the package's other files.
      if (site !== undefined && (page === README_SOURCE || !places.has(file)))
        return `[${text}](${site}/blob/v${version}/${file}${anchor})`;
      if (!places.has(file)) return text;
      return `[${text}](${path.posix.relative(path.posix.dirname(place), places.get(file))}${anchor})`;
    });
  return new Map([...places].map(([page, place]) => [place, rewrite(page, place)]));
}
