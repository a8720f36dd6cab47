package formatter

import (
	"slices"
	"strings"
)

// narrowGap is the space between columns of a table that is fitted to the terminal. Tables are
// fitted because lists with ids and image names exceed 80 columns, and wrapped lines are hard
// to read.
const narrowGap = 2

// A Cell describes one column of the default table.
type Cell struct {
	// Text is the template of the column. Short replaces it in a table that is too wide;
	// empty means Text.
	Text, Short string
	// MinWidth is the minimum width to which the column may be shortened, in terminal
	// columns. 0 means that it is not shortened.
	MinWidth int
	// Middle shortens values in the middle, because their ends distinguish them.
	Middle bool
	// DropOrder orders the columns that may be dropped; 1 is dropped first. 0 means that the
	// column stays.
	DropOrder int
	// OnlyWith names a text field. If it is set, the column appears only if a row has a value there.
	OnlyWith string
}

// A column is a column of a table that is fitted to the terminal. texts[0] is the header.
type column struct {
	Cell
	texts []string
	width int
}

// fit formats lines, the first of which contains the headers, as a table of at most width
// terminal columns. It drops empty columns, then shortens long texts, then drops columns in
// their DropOrder and adds "…" to the headers. It cuts off what is still too wide.
func fit(cells []Cell, lines []string, width int) string {
	columns := make([]column, len(cells))
	for i, c := range cells {
		columns[i].Cell = c
	}
	for _, line := range lines {
		for i, text := range strings.Split(line, "\t") {
			columns[i].texts = append(columns[i].texts, text)
		}
	}
	for measure(columns) > width {
		i := lastEmpty(columns)
		if i < 0 {
			break
		}
		columns = slices.Delete(columns, i, i+1)
	}
	mark, room := "", width
	for !shorten(columns, room) {
		i := firstToDrop(columns)
		if i < 0 {
			break
		}
		columns = slices.Delete(columns, i, i+1)
		mark, room = "…", width-narrowGap-1
	}
	var b strings.Builder
	for n := range lines {
		line := ""
		for _, c := range columns {
			text := c.texts[n]
			if c.Middle {
				text = CutMiddle(text, c.width)
			}
			text = Cut(text, c.width)
			line += text + spaces(c.width-Width(text)+narrowGap)
		}
		if n == 0 {
			line += mark
		}
		b.WriteString(Cut(strings.TrimRight(line, " "), width) + "\n")
	}
	return b.String()
}

// measure sets the width of each column to that of its widest text, and returns the width of
// the table.
func measure(columns []column) int {
	sum := -narrowGap
	for i := range columns {
		c := &columns[i]
		c.width = 0
		for _, text := range c.texts {
			c.width = max(c.width, Width(text))
		}
		sum += c.width + narrowGap
	}
	return sum
}

// shorten narrows the widest column that may be shortened, one step at a time, until the
// table fits. It reports whether the table fits.
func shorten(columns []column, width int) bool {
	for excess := measure(columns) - width; excess > 0; excess-- {
		var widest *column
		for i := range columns {
			c := &columns[i]
			if c.MinWidth > 0 && c.width > max(c.MinWidth, Width(c.texts[0])) && (widest == nil || c.width > widest.width) {
				widest = c
			}
		}
		if widest == nil {
			return false
		}
		widest.width--
	}
	return true
}

// lastEmpty returns the last column without content, or -1.
func lastEmpty(columns []column) int {
	for i, c := range slices.Backward(columns) {
		if strings.TrimSpace(strings.Join(c.texts[1:], "")) == "" {
			return i
		}
	}
	return -1
}

// firstToDrop returns the next column to drop, or -1.
func firstToDrop(columns []column) int {
	next := -1
	for i, c := range columns {
		if c.DropOrder > 0 && (next < 0 || c.DropOrder < columns[next].DropOrder) {
			next = i
		}
	}
	return next
}
