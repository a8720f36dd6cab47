// Everything works without this file. It adds live updates, dialogs, keys, copying and highlights.
"use strict";
const $ = (s, e = document) => e.querySelector(s), $$ = (s, e = document) => [...e.querySelectorAll(s)];

// Live updates: the server sends whole elements with ids; each replaces the one with its id. Under the pointer nothing moves:
// such a patch waits until the pointer has left, but at most for maxHold, and the page says "Paused" meanwhile.
// A hidden tab closes its stream, because a browser opens six connections to a host.
const live = document.body.dataset.live, sign = $("#live"), waiting = new Map(), maxHold = 5000, maxSilence = 15000;
let stream, hold, watchdog;
function release(patches = [...waiting.keys()]) {
  for (const id of patches) if (waiting.has(id)) put(waiting.get(id), true);
  show();
}
function show() {
  if (!waiting.size) hold = clearTimeout(hold);
  else hold ??= setTimeout(release, maxHold);
  const ok = stream.readyState === EventSource.OPEN && !$(".stale"), icon = $("[data-alert]") ? "/static/skep-alert.svg" : "/static/skep.svg";
  sign.classList.toggle("off", !ok);
  sign.textContent = !ok ? "Not live" : waiting.size ? "Paused" : "Live";
  if ($("#icon").getAttribute("href") !== icon) $("#icon").href = icon;
}
function put(n, left) {
  const within = "#" + CSS.escape(n.id), o = $(within);
  for (const [id, held] of waiting) { // a patch that waits must not bring back what this one replaces
    if (id === n.id || $("#" + CSS.escape(id), n)) waiting.delete(id);
    else $(within, held)?.replaceWith(n.cloneNode(true));
  }
  if (!o) return;
  for (const d of $$("details[open]", o)) $("#" + CSS.escape(d.id), n)?.setAttribute("open", "");
  o.classList.remove("fresh");
  if (o.isEqualNode(n)) return;
  if (!left && (o.matches("tbody:hover,ul:not(.facts):hover") || $("tbody:hover,.events:hover", o))) {
    o.onmouseleave = () => release([n.id]);
    return waiting.set(n.id, n);
  }
  const links = "a,button,summary,input,select", focused = document.activeElement, at = $$(links, o).indexOf(focused);
  if (o.matches("tr,li") && o.className !== n.className) n.classList.add("fresh");
  o.replaceWith(n);
  if (at >= 0) ($$("a", n).find(a => a.href === focused.href) ?? $$(links, n)[at])?.focus(); // its row may have moved
}
function disconnect() {
  clearTimeout(watchdog);
  stream?.close();
  if (stream) show();
}
// A connection can hang without an error, as an ssh tunnel does when the network changes.
function heard() {
  clearTimeout(watchdog);
  watchdog = setTimeout(connect, maxSilence);
}
function connect() {
  disconnect();
  stream = new EventSource(live);
  heard();
  stream.onopen = () => { heard(); show(); };
  stream.onerror = () => { clearTimeout(watchdog); show(); };
  for (const name of ["alive", "patch", "lines"]) stream.addEventListener(name, heard);
  stream.addEventListener("patch", e => {
    const t = document.createElement("template");
    t.innerHTML = e.data;
    for (const n of [...t.content.children]) put(n);
    show();
  });
  stream.addEventListener("lines", e => add(e.data));
  stream.addEventListener("title", e => document.title = e.data);
  stream.addEventListener("reload", () => location.reload());
}
if (live) {
  if (!document.hidden) connect();
  document.addEventListener("visibilitychange", () => document.hidden ? disconnect() : connect());
}

// Logs: new lines are added at the end. The page follows them until the reader scrolls up.
const log = $("#log"), follow = $("[data-follow]");
function add(lines) {
  const t = document.createElement("template"), follows = follow ? follow.ariaPressed === "true" : atEnd();
  t.innerHTML = lines;
  log.append(t.content);
  while (log.children.length > 5000) log.firstElementChild.remove(); // maxPageLines in logs.go
  if (follows) log.scrollTop = log.scrollHeight;
}
const atEnd = () => log.scrollTop + log.clientHeight > log.scrollHeight - 30;
if (log) log.scrollTop = log.scrollHeight;
log?.addEventListener("scroll", () => { if (follow) follow.ariaPressed = atEnd(); });
$("[data-wrap]")?.addEventListener("change", e => log.classList.toggle("wrap", e.target.checked));

// Who reaches whom: the row under the pointer shows its networks, and the services in them.
for (const how of ["mouseover", "focusin"]) document.addEventListener(how, e => {
  const t = $(".tracks");
  if (!t) return;
  const row = e.target.closest?.("tr[data-nets]"), nets = row ? row.dataset.nets.split(" ").filter(Boolean) : [];
  t.classList.toggle("asked", nets.length > 0);
  for (const r of $$("tr[data-nets]", t)) {
    const own = r.dataset.nets.split(" ").filter(n => nets.includes(n));
    r.classList.toggle("meets", own.length > 0);
    for (const i of $$("i", r)) i.classList.toggle("hot", own.includes(i.ariaLabel));
  }
});

document.addEventListener("click", e => {
  const t = e.target.closest("[data-open],[data-dialog],dialog [data-close],[data-copy],[data-follow]");
  if (!t) return;
  if (t.dataset.open && $("#" + t.dataset.open)) { e.preventDefault(); $("#" + t.dataset.open).showModal(); }
  else if ("dialog" in t.dataset) { e.preventDefault(); ask(t.href).catch(() => location.assign(t.href)); }
  else if ("close" in t.dataset) { e.preventDefault(); t.closest("dialog").close(); }
  else if ("copy" in t.dataset) copy(t.previousElementSibling.textContent, t);
  else if ("follow" in t.dataset) { t.ariaPressed = t.ariaPressed !== "true"; if (t.ariaPressed === "true") log.scrollTop = log.scrollHeight; }
});

// Each action is a page. Its form is shown here as a dialog, and its command and effects follow the number in it.
const load = async url => new DOMParser().parseFromString(await (await fetch(url)).text(), "text/html");
async function ask(url) {
  $("#action").replaceChildren(document.adoptNode($("#form", await load(url))));
  $("#action").showModal();
}
document.addEventListener("input", e => {
  const command = e.target.name === "number" && $(".cmd code", e.target.form);
  if (!command) return;
  const { form, value } = e.target;
  command.textContent = command.textContent.replace(/[^=]*$/, value);
  const current = () => e.target.value === value;
  setTimeout(() => current() && load(`${form.action}?number=${encodeURIComponent(value)}`)
    .then(page => [...$(".effects", page).children]).catch(() => [])
    .then(effects => current() && $(".effects", form).replaceChildren(...effects)), 250); // not for each digit
});

async function copy(text, button) {
  await navigator.clipboard.writeText(text);
  if (button) { button.textContent = "Copied"; setTimeout(() => button.textContent = "Copy", 1200); }
}

// Find: what this page names at once, the rest from the server.
const find = $("#jump input");
find?.addEventListener("input", () => {
  const q = find.value.toLowerCase(), seen = new Set();
  const hits = $$(".list .name a, .stack a, .hosts a, .mgrs a, .tracks a").map(a => [a.title || ($("b,span", a) ?? a).textContent.trim(), a.href])
    .filter(([n]) => q && n.toLowerCase().includes(q) && !seen.has(n) && seen.add(n));
  if (hits.length > 8) hits.splice(8, Infinity, ["All results…", "/find?q=" + encodeURIComponent(q)]);
  $("#jump ul").replaceChildren(...hits.map(([n, href]) => {
    const li = document.createElement("li"), l = document.createElement("a");
    l.href = href; l.textContent = n;
    li.append(l);
    return li;
  }));
});
find?.form.addEventListener("submit", e => {
  const first = $("#jump li a");
  if (first) { e.preventDefault(); first.click(); }
});

let g = 0;
document.addEventListener("keydown", e => {
  if (e.ctrlKey || e.metaKey || e.altKey || e.target.matches("input,textarea,select")) return;
  if ($("dialog[open]")) return;
  const nav = { s: 0, n: 1, w: 2, l: 3, e: 4 };
  if (Date.now() - g < 900 && e.key in nav) { g = 0; return $$(".top nav a")[nav[e.key]].click(); }
  if (e.key === "g") g = Date.now();
  else if (e.key === "/") { e.preventDefault(); const own = $(".query [type=search]"); own ? own.select() : $("#jump").showModal(); }
  else if (e.key === "?") $("#keys").showModal();
  else if (e.key === "j" || e.key === "k") {
    const rows = $$(".list .name a, .hosts a, .tracks a"), i = rows.indexOf(document.activeElement);
    rows[Math.max(0, Math.min(rows.length - 1, i + (e.key === "j" ? 1 : -1)))]?.focus();
  }
  else if (e.key === "c") { const c = $("main .cmd code"); if (c) copy(c.textContent, c.nextElementSibling); }
  else if (e.key === "t") {
    const dark = getComputedStyle(document.documentElement).colorScheme === "dark" || matchMedia("(prefers-color-scheme: dark)").matches && !document.documentElement.dataset.theme;
    document.documentElement.dataset.theme = dark ? "light" : "dark";
    document.cookie = "theme=" + document.documentElement.dataset.theme + ";path=/;max-age=31536000;samesite=strict";
  }
});
