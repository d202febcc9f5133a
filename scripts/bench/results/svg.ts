/** The SVG elements that the charts share. */

export function text(x: number, y: number, label: string, attributes: string): string {
  const escaped = label.replaceAll('&', '&amp;').replaceAll('<', '&lt;');
  return `<text x="${x.toFixed(1)}" y="${y.toFixed(1)}" ${attributes}>${escaped}</text>`;
}
