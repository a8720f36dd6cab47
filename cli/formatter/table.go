// Package formatter formats the output of commands: tables, Go templates, JSON, details for
// people, ages and short ids.
//
// It owns the templates and the alignment. Each command defines its own columns. The
// package uses neither the clock nor the network.
//
// Invariant: the output of "--format json" and of inspect is stable; fields are only
// added.
package formatter

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/template"

	"github.com/skep-project/skep/cli/iostreams"
)

// A Column is one field of a row: its name in templates and its header.
type Column struct {
	Field, Header string
}

// A Row contains the fields of one object.
type Row map[string]any

// A Table describes a list of objects of one kind.
type Table struct {
	// Columns contains all fields that templates may use.
	Columns []Column
	// Default describes the table that is printed without --format.
	Default []Cell
	// Quiet is the field that -q prints.
	Quiet string
}

// Options contains the output options of a list.
type Options struct {
	// Format is "", "table", "table TEMPLATE", "json" or a template.
	Format string
	Quiet  bool
	// Width is the width of the terminal. At 0 the output is no terminal, and the table
	// is not fitted. Width affects only the default table.
	Width int
}

// Print writes rows to w with the options in look.
func (t Table) Print(w io.Writer, look Options, rows []Row) error {
	t.Default = slices.DeleteFunc(slices.Clone(t.Default), func(c Cell) bool {
		return c.OnlyWith != "" && !slices.ContainsFunc(rows, func(r Row) bool { return r[c.OnlyWith] != "" })
	})
	switch {
	case look.Quiet:
		return t.lines(w, "{{."+t.Quiet+"}}", rows)
	case look.Format == "" && look.Width > 0:
		return t.fitted(w, look.Width, rows)
	case look.Format == "" || look.Format == "table":
		return t.table(w, t.whole(), rows)
	case strings.HasPrefix(look.Format, "table "):
		return t.table(w, strings.TrimSpace(strings.TrimPrefix(look.Format, "table ")), rows)
	case look.Format == "json":
		return jsonLines(w, rows)
	default:
		return t.lines(w, look.Format, rows)
	}
}

func (t Table) lines(w io.Writer, format string, rows []Row) error {
	tpl, err := t.parse(format)
	if err != nil {
		return err
	}
	for _, row := range rows {
		text, err := execute(tpl, row)
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintln(w, text); err != nil {
			return err
		}
	}
	return nil
}

// whole returns the template of the default table at full width.
func (t Table) whole() string { return t.template(func(c Cell) string { return c.Text }) }

func (t Table) template(text func(Cell) string) string {
	var cells []string
	for _, c := range t.Default {
		cells = append(cells, text(c))
	}
	return strings.Join(cells, "\t")
}

func (t Table) table(w io.Writer, format string, rows []Row) error {
	lines, err := t.rendered(format, rows)
	if err != nil {
		return err
	}
	_, err = io.WriteString(w, Align(lines))
	return err
}

// rendered returns the header and the rows as the template formats them.
func (t Table) rendered(format string, rows []Row) ([]string, error) {
	tpl, err := t.parse(format)
	if err != nil {
		return nil, err
	}
	headers := Row{}
	for _, c := range t.Columns {
		headers[c.Field] = c.Header
	}
	lines := make([]string, 0, len(rows)+1)
	for _, row := range append([]Row{headers}, rows...) {
		text, err := execute(tpl, oneLine(row))
		if err != nil {
			return nil, err
		}
		lines = append(lines, text)
	}
	return lines, nil
}

// oneLine returns row with spaces in place of the tabs and line breaks in its texts, because
// these separate the cells and rows of a table. It also replaces control characters.
func oneLine(row Row) Row {
	row = maps.Clone(row)
	for field, value := range row {
		if text, ok := value.(string); ok {
			row[field] = iostreams.Printable(strings.ReplaceAll(strings.ReplaceAll(text, "\t", " "), "\n", " "))
		}
	}
	return row
}

// fitted prints the default table for a terminal of the given width, in full or narrowed.
func (t Table) fitted(w io.Writer, width int, rows []Row) error {
	lines, err := t.rendered(t.whole(), rows)
	if err != nil {
		return err
	}
	text := Align(lines)
	if slices.ContainsFunc(strings.Split(text, "\n"), func(line string) bool { return Width(line) > width }) {
		if lines, err = t.rendered(t.template(func(c Cell) string { return cmp.Or(c.Short, c.Text) }), rows); err != nil {
			return err
		}
		text = fit(t.Default, lines, width)
	}
	_, err = io.WriteString(w, text)
	return err
}

// parse parses a template and checks its fields before any output.
func (t Table) parse(format string) (*template.Template, error) {
	tpl, err := Template(format)
	if err != nil {
		return nil, err
	}
	probe := Row{}
	var names []string
	for _, c := range t.Columns {
		probe[c.Field] = ""
		names = append(names, "."+c.Field)
	}
	if _, err := execute(tpl, probe); err != nil && strings.Contains(err.Error(), "map has no entry") {
		return nil, iostreams.WithHint(err, "fields are "+strings.Join(names, " "))
	}
	return tpl, nil
}

// Template parses a template in Docker's syntax: \t and \n mean tab and newline. The
// functions json, join, split, lower, upper, title, pad, truncate and println are
// available.
func Template(format string) (*template.Template, error) {
	format = strings.NewReplacer(`\t`, "\t", `\n`, "\n").Replace(format)
	tpl, err := template.New("").Option("missingkey=error").Funcs(funcs).Parse(format)
	if err != nil {
		return nil, iostreams.UsageError("format: %s", strings.TrimPrefix(err.Error(), "template: :"))
	}
	return tpl, nil
}

func execute(tpl *template.Template, value any) (string, error) {
	var b bytes.Buffer
	if err := tpl.Execute(&b, value); err != nil {
		return "", iostreams.UsageError("format: %s", strings.TrimPrefix(err.Error(), "template: :"))
	}
	return b.String(), nil
}

var funcs = template.FuncMap{
	"json":     toJSON,
	"join":     strings.Join,
	"split":    strings.Split,
	"lower":    strings.ToLower,
	"upper":    strings.ToUpper,
	"title":    Title,
	"pad":      func(s string, before, after int) string { return spaces(before) + s + spaces(after) },
	"truncate": func(s string, n int) string { return string([]rune(s)[:max(0, min(n, len([]rune(s))))]) },
	"println":  fmt.Sprintln,
}

func spaces(n int) string { return strings.Repeat(" ", max(0, min(n, 1000))) }

func toJSON(v any) (string, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return "", err
	}
	return strings.TrimSuffix(b.String(), "\n"), nil
}

func jsonLines(w io.Writer, rows []Row) error {
	for _, row := range rows {
		text, err := toJSON(row)
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintln(w, text); err != nil {
			return err
		}
	}
	return nil
}
