package formatter

import (
	"fmt"
	"io"
	"strings"

	"github.com/skep-project/skep/cli/iostreams"
)

// valueAt is the terminal column at which the values start.
const valueAt = 24

// A Details formats one object for people: one name and value per line. Each nested block
// is indented by one more space. It replaces control characters in the values.
type Details struct {
	b      strings.Builder
	indent int
}

// Field writes "Name:   value". It omits an empty value.
func (d *Details) Field(name, value string) {
	if value == "" {
		return
	}
	head := spaces(d.indent) + name + ":"
	d.b.WriteString(iostreams.Printable(head + spaces(max(1, valueAt-Width(head))) + value + "\n"))
}

// Line writes a line with the current indentation.
func (d *Details) Line(text string) {
	d.b.WriteString(iostreams.Printable(spaces(d.indent) + text + "\n"))
}

// Raw writes text without changes, such as the data of a config.
func (d *Details) Raw(text string) { d.b.WriteString(text) }

// Block writes "Name:" and the output of fill below it. It omits the block if fill writes
// nothing.
func (d *Details) Block(name string, fill func(*Details)) {
	inner := &Details{indent: d.indent + 1}
	fill(inner)
	if inner.b.Len() == 0 {
		return
	}
	d.Line(name + ":")
	d.b.WriteString(inner.b.String())
}

// Items writes a block of "- item" lines.
func (d *Details) Items(name string, items []string) {
	d.Block(name, func(det *Details) {
		for _, item := range items {
			det.Line("- " + item)
		}
	})
}

// Print writes the text and an empty line.
func (d *Details) Print(w io.Writer) error {
	_, err := fmt.Fprintln(w, d.b.String())
	return err
}
