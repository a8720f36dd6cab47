// Package stats implements "ctl stats", which shows what running tasks use on all nodes.
//
// It owns the columns, which are those of "docker stats", and computes the CPU usage between
// two messages.
package stats

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/natural"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// printInterval is the shortest time between two tables.
const printInterval = time.Second

// Command returns "ctl stats".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "stats",
		Usage:       "show CPU, memory, network and disk usage of running tasks",
		ArgsUsage:   "[SERVICE|TASK...]",
		Description: "Without arguments, it shows all running tasks. It prints new values every second until it is interrupted.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "no-stream", Usage: "print the values once"},
			&cli.BoolFlag{Name: "no-trunc", Usage: "do not truncate ids"},
			formatter.TableFormatFlag(),
			conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Action: conn.Streaming(s, func(ctx context.Context, c *cli.Context, api *conn.Conn, limit time.Duration) error {
			p := &printer{s: s, look: formatter.OptionsFrom(s, c), noTrunc: c.Bool("no-trunc"), once: c.Bool("no-stream")}
			err := conn.Follow(ctx, api, controlv1.ControlClient.WatchStats, &controlv1.WatchStatsRequest{Refs: c.Args().Slice()}, limit,
				conn.Listener[controlv1.WatchStatsResponse]{Begin: p.begin, Handle: p.handle})
			if errors.Is(err, errPrinted) {
				return p.failed()
			}
			return err
		}),
	}
}

// errPrinted ends the stream after --no-stream has printed its table.
var errPrinted = errors.New("printed")

// A printer prints tables with the newest values.
type printer struct {
	s       *iostreams.Streams
	look    formatter.Options
	noTrunc bool
	once    bool

	targets *controlv1.StatsTargets
	usage   map[string]*usage // by task id
	warned  map[string]string // failures by node that were printed
	printed time.Time
}

// begin forgets the values, because another manager sends all of them again.
func (p *printer) begin() { p.targets, p.usage = nil, make(map[string]*usage) }

func (p *printer) handle(m *controlv1.WatchStatsResponse) error {
	if m.GetTargets() != nil {
		p.targets = m.GetTargets()
		slices.SortStableFunc(p.targets.GetTasks(), func(a, b *controlv1.StatsTarget) int { return natural.Compare(a.GetName(), b.GetName()) })
		p.warn()
	}
	for _, u := range m.GetTasks() {
		if known := p.usage[string(u.GetTask())]; known != nil {
			known.update(u)
		} else {
			p.usage[string(u.GetTask())] = &usage{now: u}
		}
	}
	if p.once {
		if !p.complete() {
			return nil
		}
		return errors.Join(p.print(), errPrinted)
	}
	if now := time.Now(); p.complete() && now.Sub(p.printed) >= printInterval {
		p.printed = now
		return p.print()
	}
	return nil
}

// complete reports whether every task has values from two messages, or its node does not answer.
func (p *printer) complete() bool {
	for _, t := range p.targets.GetTasks() {
		if u := p.usage[string(t.GetTask())]; p.targets.GetFailures()[t.GetNode()] == "" && (u == nil || u.before == nil) {
			return false
		}
	}
	return p.targets != nil
}

// warn prints the nodes that have stopped answering.
func (p *printer) warn() {
	for node, why := range p.targets.GetFailures() {
		if p.warned[node] != why {
			p.s.Warn(fmt.Sprintf("no values of %s: %s", node, why))
		}
	}
	p.warned = p.targets.GetFailures()
}

// failed returns the exit code for a table that lacks nodes.
func (p *printer) failed() error {
	if n := len(p.targets.GetFailures()); n > 0 {
		return &iostreams.Error{Code: iostreams.ExitPartial, Err: fmt.Errorf("stats: %s did not answer", formatter.Count(uint64(n), "node"))}
	}
	return nil
}

// clearScreen moves the cursor to the first line of a terminal and deletes everything below.
const clearScreen = "\x1b[H\x1b[J"

func (p *printer) print() error {
	rows := make([]formatter.Row, 0, len(p.targets.GetTasks()))
	for _, t := range p.targets.GetTasks() {
		rows = append(rows, row(t, p.usage[string(t.GetTask())], p.noTrunc))
	}
	if !p.once && p.s.Width() > 0 {
		if _, err := io.WriteString(iostreams.Raw(p.s.Out), clearScreen); err != nil {
			return err
		}
	}
	return table.Print(p.s.Out, p.look, rows)
}
