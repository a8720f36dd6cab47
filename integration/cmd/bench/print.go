package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"text/tabwriter"
)

// A line is a row as it is printed.
type line struct {
	Scenario string   `json:"scenario"`
	Metric   string   `json:"metric"`
	Unit     string   `json:"unit"`
	Managers int      `json:"managers"`
	Agents   int      `json:"agents"`
	Kind     string   `json:"kind"`
	Min      float64  `json:"min"`
	Median   float64  `json:"median"`
	Max      float64  `json:"max"`
	Target   *float64 `json:"target"`
	OK       *bool    `json:"ok"`
	// Absent states why the line has no figures.
	Absent string `json:"absent,omitempty"`
}

// lines summarizes the rows. A CPU-bound row has a second line with the values converted
// to the reference machine.
func (res *results) lines() (all []line) {
	for _, r := range res.rows {
		l := r.line("", r.values)
		scaled := r.line(scaledTo, r.scaled)
		if t := r.scenario.rows[r.metric]; t != none && l.Absent == "" {
			met := t.met(scaled.Median)
			l.Target, l.OK = &t.limit, &met
		}
		all = append(all, l)
		if r.bound != plain {
			all = append(all, scaled)
		}
	}
	return all
}

// scaledTo is the suffix of a converted line's metric.
const scaledTo = ", scaled"

func (r *row) line(suffix string, values []float64) line {
	values = slices.Sorted(slices.Values(values)) // a copy, because the row keeps the order of the runs
	name := r.scenario.name
	if r.scenario.replicas > 1 {
		name += fmt.Sprintf(" ×%d", r.scenario.replicas)
	}
	l := line{
		Scenario: name, Metric: r.metric + suffix, Unit: r.unit,
		Managers: r.scenario.managers, Agents: r.scenario.agents, Kind: r.scenario.kind,
	}
	if len(values) == 0 {
		l.Absent = r.absent
		return l
	}
	l.Min, l.Median, l.Max = values[0], values[len(values)/2], values[len(values)-1]
	return l
}

// print writes the lines as a table, as a Markdown table, or as one JSON object each.
func print(w io.Writer, format string, all []line) error {
	switch format {
	case "json":
		enc := json.NewEncoder(w)
		for _, l := range all {
			if err := enc.Encode(l); err != nil {
				return err
			}
		}
		return nil
	case "markdown":
		_, err := io.WriteString(w, markdown(all))
		return err
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, cells := range cells(all) {
		fmt.Fprintln(t, strings.Join(cells, "\t"))
	}
	return t.Flush()
}

func markdown(all []line) string {
	var b strings.Builder
	for i, c := range cells(all) {
		b.WriteString("| " + strings.Join(c, " | ") + " |\n")
		if i == 0 {
			b.WriteString("|" + strings.Repeat("---|", len(c)) + "\n")
		}
	}
	return b.String()
}

// cells returns the table of lines, with converted values beside the measured ones.
func cells(all []line) [][]string {
	table := [][]string{{"scenario", "managers", "agents", "figure", "min", "median", "max", "scaled", "target", "ok"}}
	for _, l := range all {
		if strings.HasSuffix(l.Metric, scaledTo) {
			table[len(table)-1][7] = short(l.Median)
			continue
		}
		agents, goal, ok := "", "", ""
		if l.Agents > 0 {
			agents = fmt.Sprintf("%d %s", l.Agents, l.Kind)
		}
		if l.Target != nil && l.OK != nil {
			goal, ok = target{limit: *l.Target, least: l.Unit == perSecond || l.Unit == timesAsFast}.String(), map[bool]string{true: "yes", false: "no"}[*l.OK]
		}
		figure := l.Metric
		if l.Unit != "" {
			figure += " (" + l.Unit + ")"
		}
		least, median, most := short(l.Min), short(l.Median), short(l.Max)
		if l.Absent != "" {
			figure, least, median, most = figure+": "+l.Absent, "", "", ""
		}
		table = append(table, []string{l.Scenario, fmt.Sprint(l.Managers), agents, figure, least, median, most, "", goal, ok})
	}
	return table
}

// The units of rates and of their ratios, where higher is better. For all other units, lower is better.
const (
	perSecond   = "1/s"
	gigabits    = "Gbit/s"
	timesAsFast = "× as fast"
)

// readLines reads the JSON output of print.
func readLines(r io.Reader) (all []line, err error) {
	for dec := json.NewDecoder(r); ; {
		var l line
		if err := dec.Decode(&l); err == io.EOF {
			return all, nil
		} else if err != nil {
			return nil, err
		}
		all = append(all, l)
	}
}

// Markers around the table of figures in a document.
const (
	tableBegins = "<!-- bench: begin -->\n"
	tableEnds   = "<!-- bench: end -->"
)

// fill replaces the figures in a document by those in all. Scenarios that all does not contain keep theirs.
func fill(document string, all []line) (string, error) {
	head, rest, begins := strings.Cut(document, tableBegins)
	table, tail, ends := strings.Cut(rest, tableEnds)
	if !begins || !ends {
		return "", fmt.Errorf("found no %q followed by %q", strings.TrimSpace(tableBegins), tableEnds)
	}
	rows := strings.SplitAfter(markdown(all), "\n")
	return head + tableBegins + strings.Join(slices.Concat(rows[:2], otherRows(table, all), rows[2:]), "") + tableEnds + tail, nil
}

// otherRows returns the rows of a Markdown table whose scenarios exist and are not in all, with the figures
// of their machines.
func otherRows(table string, all []line) (rows []string) {
	var machine []string // the last one, until a row follows
	former := ""
	for row := range strings.Lines(table) {
		name, _, _ := strings.Cut(strings.TrimPrefix(row, "| "), " ")
		if name == probed.name {
			if former != name {
				machine = nil
			}
			machine = append(machine, row)
		} else if slices.Contains(names(func(scenario) bool { return true }), name) &&
			!slices.ContainsFunc(all, func(l line) bool { return strings.Fields(l.Scenario)[0] == name }) {
			rows, machine = append(append(rows, machine...), row), nil
		}
		former = name
	}
	return rows
}

// fillFile replaces the table in a file.
func fillFile(name string, from io.Reader) error {
	all, err := readLines(from)
	if err != nil {
		return fmt.Errorf("read figures: %w", err)
	}
	text, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	filled, err := fill(string(text), all)
	if err != nil {
		return fmt.Errorf("fill %s: %w", name, err)
	}
	return os.WriteFile(name, []byte(filled), 0o644)
}
