// Fails on console messages on pages that are wider than their window, and on tables that are wider than their column. Leaves a picture of each page in $SCREENS, if that is set.
import {Tab, extremes, finish, launch, pages, visit} from './browser.mjs';

const browser = await launch(), tab = await Tab.open(browser);
for (const entry of [...pages, ...extremes]) {
  await visit(tab, entry);
  for (const [width, scheme] of [[1280, 'dark'], [390, 'light']]) {
    await tab.show(width, scheme);
    const over = await tab.page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
    if (over > 0) tab.faults.push(`${entry[0]} is ${over} px wider than a window of ${width} px`);
    const spills = await tab.page.$$eval('table.list', tables => tables.some(t => t.offsetWidth > t.parentElement.clientWidth + 1));
    if (spills) tab.faults.push(`${entry[0]} has a table that is wider than its column at ${width} px`);
    if (process.env.SCREENS) await tab.page.screenshot({path: `${process.env.SCREENS}/${entry[0]}-${width}.png`, fullPage: !entry[3], caret: 'initial'});
  }
}
await finish(browser, tab.faults);
