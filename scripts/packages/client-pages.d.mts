export function clientPages(
  read: (file: string) => string,
  manifest: { readonly version: string; readonly repository?: { readonly url: string } },
): Map<string, string>;
