package view

import (
	"fmt"
	"html/template"
	"strings"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
)

// The pictures are SVG, because their sizes cannot be styles. Each has one path for each colour, so that it stays small.

// svg formats trusted markup. The caller escapes each argument that is not a number or a constant.
func svg(format string, args ...any) template.HTML {
	return template.HTML(fmt.Sprintf(format, args...))
}

// An icon is the shape and the colour of a state. It is also the class of its row.
type icon string

const (
	iconOK   icon = "ok"
	iconMove icon = "move"
	iconWait icon = "wait"
	iconWarn icon = "warn"
	iconBad  icon = "bad"
	iconOff  icon = "off"
	iconInfo icon = "info"
)

// SVG draws the icon.
func (i icon) SVG() template.HTML {
	return svg(`<svg class="i %s" aria-hidden="true"><use href="#i-%[1]s"/></svg>`, i)
}

// A hex is the icon of a node.
type hex string

const (
	hexReady  hex = "ready"
	hexLeader hex = "leader"
	hexWarn   hex = "warn"
	hexDown   hex = "down"
	hexOff    hex = "off"
)

var hexWords = map[hex]string{hexReady: "ready", hexLeader: "leader", hexWarn: "warning", hexDown: "down", hexOff: "out of service"}

// SVG draws the hexagon.
func (h hex) SVG() template.HTML {
	return svg(`<svg class="i hex %s" role="img" aria-label="%s"><use href="#h-%[1]s"/></svg>`, h, hexWords[h])
}

// A percent is the used part of a resource.
type percent int

// nearlyFull is the use from which a resource is shown as a warning.
const nearlyFull percent = 90

func percentOf(part, whole float64) percent {
	if whole <= 0 {
		return 0
	}
	return percent(min(999, 100*part/whole))
}

// SVG draws a small bar.
func (p percent) SVG() template.HTML {
	class := "use"
	if p >= nearlyFull {
		class = "use full"
	}
	return svg(`<svg class="%s" width="36" height="5" viewBox="0 0 36 5" role="img" aria-label="%d %%"><rect class="all" width="36" height="5"/><rect class="gone" width="%.1f" height="5"/></svg>`,
		class, p, min(36, max(1, float64(p)*.36)))
}

// paths collects the outlines of each class.
type paths map[string]*strings.Builder

func (p paths) add(class, format string, args ...any) {
	if p[class] == nil {
		p[class] = &strings.Builder{}
	}
	fmt.Fprintf(p[class], format, args...)
}

// markup returns the paths of the classes, the last one on top.
func (p paths) markup(classes ...string) string {
	var b strings.Builder
	for _, class := range classes {
		if p[class] != nil {
			fmt.Fprintf(&b, `<path class="%s" d="%s"/>`, class, p[class])
		}
	}
	return b.String()
}

// cells are the phases of slots.
type cells []state.Phase

// cellKinds has the class and the word of each phase that cells can have, the worst first.
var cellKinds = [...]struct{ class, word string }{
	state.Failing: {"f", "failing"}, state.Lost: {"l", "lost"}, state.Waiting: {"w", "waiting"}, state.Starting: {"s", "starting"},
	state.Outdated: {"o", "on the old version"}, state.Running: {"r", "running"},
}

// Up to maxWideCells slots have a wide cell each, and up to maxCells a narrow one. More share a bar.
const (
	maxWideCells = 18
	maxCells     = 36
)

// SVG draws a cell for each slot.
func (c cells) SVG() template.HTML {
	if len(c) > maxCells {
		return c.bar()
	}
	w, gap, p := 7.0, 2.0, paths{}
	if len(c) > maxWideCells {
		w, gap = 3, 1
	}
	for i, phase := range c {
		drawCell(p, phase, float64(i)*(w+gap), w)
	}
	return svg(`<svg class="cells" width="%g" height="13" viewBox="0 0 %[1]g 13" role="img" aria-label="%s">%s</svg>`,
		float64(len(c))*(w+gap)-gap, c.label(), p.markup("r", "o", "xs", "s", "w", "xw", "f", "xf", "l"))
}

// drawCell gives each phase its own shape, for readers who see no colours.
func drawCell(p paths, phase state.Phase, x, w float64) {
	class := cellKinds[phase].class
	outline := func(class string) { p.add(class, "M%g .75h%gv11.5h-%[2]gz", x+.75, w-1.5) }
	switch phase {
	case state.Running, state.Failing:
		p.add(class, "M%g 0h%gv13h-%[2]gz", x, w)
	case state.Starting:
		p.add(class, "M%g 6.5h%gv6.5h-%[2]gz", x, w)
		outline("xs")
	default:
		outline(class)
	}
	switch wide := w > 4; {
	case wide && phase == state.Failing:
		p.add("xf", "M%g 4.5l3.6 4m0-4l-3.6 4", x+1.7)
	case wide && phase == state.Waiting:
		p.add("xw", "M%g 5.5h2v2h-2z", x+2.5)
	}
}

// bar draws very many slots: trouble first, and never thinner than 4 pixels.
func (c cells) bar() template.HTML {
	const width = 150.0
	var b strings.Builder
	x, left := 0.0, len(c)
	for phase, n := range c.counts() {
		if n == 0 {
			continue
		}
		w := max(4, (width-x)*float64(n)/float64(left))
		fmt.Fprintf(&b, `<rect class="%s" x="%.1f" width="%.1f" height="13"/>`, cellKinds[phase].class, min(x, width-4), w-1)
		x, left = x+w, left-n
	}
	return svg(`<svg class="cells" width="150" height="13" role="img" aria-label="%s">%s</svg>`, c.label(), b.String())
}

func (c cells) counts() (counts [len(cellKinds)]int) {
	for _, phase := range c {
		counts[phase]++
	}
	return counts
}

// label returns "1 failing, 11 running".
func (c cells) label() string {
	var parts []string
	for phase, n := range c.counts() {
		if n > 0 {
			parts = append(parts, summary.Number(n)+" "+cellKinds[phase].word)
		}
	}
	return strings.Join(parts, ", ")
}

// maxComb limits the hexagons of a comb. Further nodes are only counted.
const maxComb = 1000

// comb draws a hexagon for each node.
func comb(nodes []hex) template.HTML {
	const perRow = 24
	classes := map[hex]string{hexReady: "r", hexLeader: "r", hexWarn: "w", hexDown: "f", hexOff: "d"}
	p, ready, shown := paths{}, 0, atMost(nodes, maxComb)
	for _, h := range nodes {
		if classes[h] == "r" {
			ready++
		}
	}
	for i, h := range shown {
		row, column := i/perRow, i%perRow
		p.add(classes[h], "M%.1f %.1fl5.5 3.2v6.4l-5.5 3.2-5.5-3.2v-6.4z", float64(column)*13.2+float64(row%2)*6.6+6.5, float64(row)*11.4+.6)
	}
	return svg(`<svg class="comb" viewBox="0 0 326 %d" role="img" aria-label="%d of %d nodes are fine">%s</svg>`,
		(len(shown)+perRow-1)/perRow*114/10+4, ready, len(nodes), p.markup("r", "d", "w", "f"))
}

// density draws the number of lines in each period: all, and those that match.
func density(all, hits []int) template.HTML {
	top, p := 1, paths{}
	for _, n := range all {
		top = max(top, n)
	}
	column := func(class string, at, lines, least int) {
		if height := max(least, lines*30/top); lines > 0 {
			p.add(class, "M%d %dh8v%dh-8z", at*10+1, 32-height, height)
		}
	}
	for at, n := range all {
		column("all", at, n, 1)
	}
	for at, n := range hits {
		column("hit", at, n, 3)
	}
	return svg(`<svg class="density" viewBox="0 0 %d 32" preserveAspectRatio="none" aria-hidden="true">%s</svg>`, len(all)*10, p.markup("all", "hit"))
}

// life draws the life of a certificate: how much of it is over, and from when to when it is renewed.
func life(over, from, to percent) template.HTML {
	return svg(`<svg class="life" viewBox="0 0 100 8" preserveAspectRatio="none" aria-hidden="true"><rect class="all" width="100" height="8"/>`+
		`<rect class="win" x="%d" width="%d" height="8"/><rect class="gone" width="%d" height="8"/></svg>`, from, to-from, max(0, over))
}
