// Checks each page against the rules of WCAG 2.2 AA: light in a desk's window, and dark on a phone.
import fs from 'node:fs';
import {createRequire} from 'node:module';
import {Tab, finish, launch, pages, visit} from './browser.mjs';

const browser = await launch(), tab = await Tab.open(browser), faults = [];
await tab.page.addInitScript(fs.readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8'));
for (const entry of pages) {
  await visit(tab, entry);
  for (const [width, scheme] of [[1280, 'light'], [390, 'dark']]) {
    await tab.show(width, scheme);
    const violations = await tab.page.evaluate(async () =>
      (await axe.run({runOnly: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa', 'best-practice'], resultTypes: ['violations'], preload: false})).violations);
    faults.push(...violations.map(v => `${entry[0]}, ${width}, ${scheme}: ${v.id}: ${v.nodes[0].html.slice(0, 120)}: ${v.nodes[0].failureSummary}`));
  }
}
await finish(browser, faults);
