package view

import (
	"fmt"
	"html/template"
	"strings"
	"time"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/summary"
)

// A recoveryChart shows what became of the tasks of a lost node, drawn to scale.
type recoveryChart struct {
	Node, Foot string
	Ticks      []tick
	Rows       []recoveryRow
}

// A tick is a text above the chart, at a percentage of its width.
type tick struct{ At, Text, Class string }

type recoveryRow struct {
	Slot, To link
	Icon     icon
	Text     string
	Bar      template.HTML
}

// chartLife is how long the chart stays after the last slot runs again.
const chartLife = 10 * time.Minute

// newRecoveryChart returns nil if there is nothing to show.
func newRecoveryChart(s *state.Swarm, n *state.Node) *recoveryChart {
	r := s.Recovery(n)
	elapsed, pending := s.Since(r.LostAt), r.Pending()
	if len(r.Moves) == 0 || len(pending) == 0 && elapsed > r.Took()+chartLife {
		return nil
	}
	sc := newScale(r, elapsed)
	chart := &recoveryChart{Node: n.Name, Ticks: sc.ticks(), Foot: "Time since the last contact with " + n.Name + " at " + summary.Clock(r.LostAt) + "."}
	switch r.Bound {
	case state.AtMost:
		chart.Foot = "Time since the swarm lost its leader at " + summary.Clock(r.LostAt) + ". " + n.Name + " was lost then, or before the swarm had a leader again."
	case state.AtLeast:
		chart.Foot = "Time since the swarm has had a leader again, at " + summary.Clock(r.LostAt) + ". " + n.Name + " was lost before that."
	case state.Exactly:
	}
	shown := r.Moves[max(0, len(r.Moves)-maxRows):]
	if more := len(r.Moves) - len(shown); more > 0 {
		chart.Foot += " " + summary.Number(more) + " more, which came first, " + summary.Verb(more, "is", "are") + " not shown."
	}
	for _, m := range shown {
		chart.Rows = append(chart.Rows, sc.row(m, r))
	}
	return chart
}

// A scale is the time that the chart shows, in seconds since the last contact.
type scale struct {
	width, down, end float64
	ended            bool // all slots run, so end is not the present
}

func newScale(r *state.Recovery, elapsed time.Duration) scale {
	sc := scale{down: r.Down.Seconds(), end: elapsed.Truncate(time.Second).Seconds(), ended: len(r.Pending()) == 0}
	last := r.Down
	for _, m := range r.Moves {
		last = max(last, m.After)
	}
	switch {
	case sc.ended:
		sc.end = last.Seconds() + 3
	case elapsed > time.Minute:
		sc.end = elapsed.Truncate(10 * time.Second).Seconds()
	}
	sc.end = max(sc.end, last.Seconds())
	sc.width = max(18, sc.end*1.15)
	return sc
}

// at returns the position of a time.
func (sc scale) at(seconds float64) string { return fmt.Sprintf("%.2f%%", 100*seconds/sc.width) }

// ticks returns round times where they do not cover the labels of the two lines.
func (sc scale) ticks() []tick {
	ticks, step, room := []tick{{sc.at(0), "0 s", ""}}, 5.0, sc.width/9
	for sc.width/step > 5 {
		step *= 2
	}
	for t := step; t < sc.width-room/2; t += step {
		if (sc.down == 0 || t < sc.down-2*room || t > sc.down+room/2) && (sc.ended || t < sc.end-room || t > sc.end+room) {
			ticks = append(ticks, tick{sc.at(t), fmt.Sprintf("%g s", t), ""})
		}
	}
	if sc.down > 2*room {
		ticks = append(ticks, tick{sc.at(sc.down - sc.width/250), fmt.Sprintf("down at %.0f s", sc.down), "end"})
	}
	if !sc.ended && sc.end > room/2 {
		ticks = append(ticks, tick{sc.at(sc.end + sc.width/250), "now", "now"})
	}
	return ticks
}

func (sc scale) row(m state.Move, r *state.Recovery) recoveryRow {
	row := recoveryRow{Slot: link{Text: m.Name(), Path: servicePath(m.Service.Name)}, Icon: slotIcon(m.Slot), Text: summary.SlotWithWait(m.Slot)}
	if m.Node != r.Node {
		row.To = nodeLink(m.Node)
	}
	gap := sc.end
	switch {
	case m.After > 0:
		row.Text, gap = "runs after "+r.Bound.Of(summary.Seconds(m.After)), m.After.Seconds()
	case m.Back:
		row.Text, gap = "runs", sc.down
	case m.Phase == state.Lost:
		row.Icon = iconWait
	}
	var b strings.Builder
	if sc.down > 0 {
		fmt.Fprintf(&b, `<rect class="mark" x="%s" width="1" height="26"/>`, sc.at(sc.down))
	}
	if !sc.ended {
		fmt.Fprintf(&b, `<rect class="now" x="%s" width="1" height="26"/>`, sc.at(sc.end))
	}
	row.Bar = svg(`<svg class="bar" width="100%%" height="26" aria-hidden="true">%s<rect class="gap" width="%s" y="12" height="2"/>`+
		`<rect class="run" x="%[2]s" width="%s" y="7" height="12"/></svg>`, b.String(), sc.at(gap), sc.at(sc.end-gap))
	return row
}
