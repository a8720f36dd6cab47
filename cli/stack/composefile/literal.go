package composefile

import (
	"bytes"
	"fmt"
	"slices"

	"go.yaml.in/yaml/v4"

	"github.com/skep-project/skep/internal/lazy"
)

// textMappings lists the settings whose values are texts for other programs, even if they look like numbers.
var textMappings = []string{"environment", "labels"}

// retyped returns the values of a document that YAML does not pass on as they are written, in no order. These are
// all dates, because no setting takes one, and values in textMappings such as 1.10, 007 and True.
func (d document) retyped() (all []*yaml.Node) {
	checked := make(map[*yaml.Node]bool)
	var visit func(n *yaml.Node, isText bool)
	visit = func(n *yaml.Node, isText bool) {
		if isText && n.Kind == yaml.AliasNode {
			n = n.Alias
		}
		if isText = isText || n.ShortTag() == "!!timestamp" && n.Kind == yaml.ScalarNode; isText {
			if checked[n] { // several aliases can have the same anchor
				return
			}
			if checked[n] = true; isRetyped(n) {
				all = append(all, n)
			}
		}
		for i, item := range n.Content {
			switch {
			case n.Kind != yaml.MappingNode:
				visit(item, isText)
			case i%2 == 1:
				visit(item, isText || slices.Contains(textMappings, n.Content[i-1].Value))
			}
		}
	}
	visit(d.root, false)
	return all
}

// isRetyped reports whether a node is a value without quotation marks or a tag whose text changes when it is decoded.
func isRetyped(n *yaml.Node) bool {
	var value any
	return n.Kind == yaml.ScalarNode && n.Style == 0 && n.ShortTag() != "!!str" && n.Decode(&value) == nil && value != nil && fmt.Sprint(value) != n.Value
}

// anchor matches the anchor before a value. The position of the value is that of its anchor.
var anchor = lazy.Regexp(`^&\S+\s+`)

// keepLiterals puts the retyped values of a file into quotation marks, in its documents and in the returned text. All
// lines keep their numbers. It omits a value of several lines, about which literalWarnings then warns.
func keepLiterals(text []byte, documents []document) (out []byte) {
	type position struct{ line, column int }
	values := make(map[position]*yaml.Node)
	for _, d := range documents {
		for _, n := range d.retyped() {
			values[position{n.Line, n.Column}] = n
		}
	}
	at, copied := position{1, 1}, 0
	for i, r := range string(text) {
		if n := values[at]; n != nil {
			if start := i + len(anchor().Find(text[i:])); start >= copied && bytes.HasPrefix(text[start:], []byte(n.Value)) {
				out, copied = fmt.Appendf(out, "%s%q", text[copied:start], n.Value), start+len(n.Value)
				n.Tag, n.Style = "!!str", yaml.DoubleQuotedStyle
			}
		}
		switch at.column++; r {
		case '\n', '\u0085', '\u2028', '\u2029': // the line ends of the YAML parser
			at = position{at.line + 1, 1}
		}
	}
	return append(out, text[copied:]...)
}

// literalWarnings returns a warning for each value that is still retyped. compose-go itself reads the files that a stack
// file includes or extends, so keepLiterals cannot change them.
func (f *File) literalWarnings() (warnings []string) {
	for _, d := range slices.Concat(f.documents, f.others) {
		for _, n := range d.retyped() {
			warnings = append(warnings, fmt.Sprintf("%s: YAML takes the value for a date, number or truth value, and changes its text; write it in quotation marks",
				Place{File: d.file, Line: n.Line}))
		}
	}
	return warnings
}
