// Package progress shows the progress of services and waits until they converge.
//
// It watches the status of services, and formats lines and progress bars. On a terminal it redraws them in place; elsewhere it
// prints each change once. Package convergence compares the status with the goal of a command.
//
// Invariant: the package only reads. Stopping to watch does not affect the service.
package progress

import (
	"cmp"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
)

// A Line is one line of the output.
type Line struct {
	// Text is the text of the line.
	Text string
	// Bar is appended to the text on a terminal.
	Bar string
	// Plain replaces Text if the output is not a terminal. Empty means Text.
	Plain string
	// Failing reports that tasks fail. See Screen.Draw.
	Failing bool
}

// A Screen prints the progress. With only W set, it prints plain lines.
type Screen struct {
	W io.Writer
	// Width is the width of the terminal in columns. Zero means that W is no terminal.
	Width int

	drawn   int             // lines of the last frame on the terminal
	shown   []string        // last text printed for each line
	printed map[string]bool // all texts printed since the last End
	failing bool            // a line since the last End was failing
}

// Draw prints frame. On a terminal it replaces the previous frame; elsewhere it prints
// only the changed lines. After a failing line, it prints no text again that it has already
// printed there: the managers start failing tasks again and again, and each attempt would add
// the same lines to a log.
func (s *Screen) Draw(frame []Line) {
	if s.Width == 0 {
		s.plain(frame, false)
		return
	}
	var b strings.Builder
	if s.drawn > 0 {
		b.WriteString("\x1b[" + strconv.Itoa(s.drawn) + "A")
	}
	for _, l := range frame {
		b.WriteString("\r\x1b[2K" + formatter.Cut(iostreams.Printable(l.Text+l.Bar), s.Width-1) + "\n")
	}
	if extra := s.drawn - len(frame); extra > 0 {
		b.WriteString("\x1b[J") // clear the rest of a longer previous frame
	}
	s.drawn = len(frame)
	s.write(b.String())
}

func (s *Screen) plain(frame []Line, last bool) {
	s.failing = s.failing || slices.ContainsFunc(frame, func(l Line) bool { return l.Failing })
	for i, l := range frame {
		text := iostreams.Printable(strings.TrimRight(cmp.Or(l.Plain, l.Text), " "))
		if i < len(s.shown) && s.shown[i] == text || s.failing && s.printed[text] && !last {
			continue
		}
		s.write(text + "\n")
		s.shown = append(s.shown, make([]string, max(0, i+1-len(s.shown)))...)
		s.shown[i] = text
		if s.printed == nil {
			s.printed = make(map[string]bool)
		}
		s.printed[text] = true
	}
	s.shown = slices.Clip(s.shown[:min(len(frame), len(s.shown))])
}

// Finish draws the last frame, with the lines that Draw has not printed again, and ends it.
func (s *Screen) Finish(frame []Line) {
	if s.Width == 0 {
		s.plain(frame, true)
	} else {
		s.Draw(frame)
	}
	s.End()
}

// End keeps the last frame on the terminal. The next frame starts below it.
func (s *Screen) End() { s.drawn, s.shown, s.printed, s.failing = 0, nil, nil, false }

// write ignores errors: waiting continues even if the progress cannot be shown.
func (s *Screen) write(text string) { _, _ = io.WriteString(iostreams.Raw(s.W), text) }

// barWidth is the number of characters between the brackets of a full bar, without its
// head.
const barWidth = 50

// Bar returns a progress bar for part of whole.
func Bar(part, whole int) string {
	n := barWidth
	if whole > 0 {
		n = max(0, min(barWidth, part*barWidth/whole))
	}
	return "[" + strings.Repeat("=", n) + ">" + strings.Repeat(" ", barWidth-n) + "]"
}
