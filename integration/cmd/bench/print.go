package main

import (
	"bytes"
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

// fill gives each row of the table in a document its figures from all. It adds no row, and
// fails for one that all lacks.
func fill(document string, all []line) (string, error) {
	head, rest, begins := strings.Cut(document, tableBegins)
	table, tail, ends := strings.Cut(rest, tableEnds)
	if !begins || !ends {
		return "", fmt.Errorf("found no %q followed by %q", strings.TrimSpace(tableBegins), tableEnds)
	}
	current := map[string]string{}
	for row := range strings.Lines(markdown(all)) {
		current[rowName(row)] = row
	}
	var filled strings.Builder
	for row := range strings.Lines(table) {
		next, ok := current[rowName(row)]
		if !ok {
			return "", fmt.Errorf("found no figures for the row %q", rowName(row))
		}
		filled.WriteString(next)
	}
	return head + tableBegins + filled.String() + tableEnds + tail, nil
}

// rowName returns the cells that identify a Markdown row: scenario, managers, agents and figure.
func rowName(row string) string {
	parts := strings.Split(strings.TrimPrefix(row, "|"), "|")
	return strings.Join(strings.Fields(strings.Join(parts[:min(4, len(parts))], "|")), " ")
}

// merge returns the stored lines whose scenarios exist and were not measured again, with the
// figures of their machines, and then the measured lines.
func merge(stored, measured []line) (all []line) {
	known := names(func(scenario) bool { return true })
	var machine []line // the last one, until a line follows
	former := ""
	for _, l := range stored {
		name := l.scenarioName()
		if name == probed.name {
			if former != name {
				machine = nil
			}
			machine = append(machine, l)
		} else if slices.Contains(known, name) && !slices.ContainsFunc(measured, func(m line) bool { return m.scenarioName() == name }) {
			all, machine = append(append(all, machine...), l), nil
		}
		former = name
	}
	return append(all, measured...)
}

// scenarioName returns the scenario without its number of replicas.
func (l line) scenarioName() string {
	name, _, _ := strings.Cut(l.Scenario, " ")
	return name
}

// figuresFile returns the name of the file that has all figures of a document.
func figuresFile(document string) string {
	return strings.TrimSuffix(document, ".md") + ".jsonl"
}

// fillFile merges measured figures into the figuresFile of a document, and updates its table.
func fillFile(name string, from io.Reader) error {
	measured, err := readLines(from)
	if err != nil {
		return fmt.Errorf("read figures: %w", err)
	}
	data, err := os.ReadFile(figuresFile(name))
	if err != nil {
		return err
	}
	stored, err := readLines(bytes.NewReader(data))
	if err != nil {
		return fmt.Errorf("read %s: %w", figuresFile(name), err)
	}
	text, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	all := merge(stored, measured)
	filled, err := fill(string(text), all)
	if err != nil {
		return fmt.Errorf("fill %s: %w", name, err)
	}
	var figures bytes.Buffer
	if err := print(&figures, "json", all); err != nil {
		return err
	}
	if err := os.WriteFile(figuresFile(name), figures.Bytes(), 0o644); err != nil {
		return err
	}
	return os.WriteFile(name, []byte(filled), 0o644)
}
