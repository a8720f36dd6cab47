// Package events implements "ctl events", which streams the events of a swarm.
//
// It owns the output formats of events, and resumes an interrupted stream, at another
// manager if necessary. The managers decide which changes are events.
//
// Invariant: all events of one index are written at once. A reader that resumes after the
// last index it read misses no event and reads none twice.
package events

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Command returns "ctl events".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:  "events",
		Usage: "show the events of the swarm as they happen",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "since", Usage: "show events since `TIME`: a date and time, a duration before now (10m), or an index to continue after (@123)"},
			&cli.StringFlag{Name: "until", Usage: "show events until `TIME`: a date and time, or a duration before now"},
			&cli.StringSliceFlag{Name: "filter", Aliases: []string{"f"}, KeepSpace: true, Usage: "show only events that match `KEY=VALUE`; KEY is event, label, node, service or type"},
			&cli.StringFlag{Name: "format", Usage: formatter.FormatUsage},
			&cli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "also show the intermediate states of tasks"},
			conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Action: conn.Streaming(s, func(ctx context.Context, c *cli.Context, api *conn.Conn, limit time.Duration) error {
			req, err := request(c, s.Now())
			if err != nil {
				return err
			}
			p, err := newPrinter(c.String("format"))
			if err != nil {
				return err
			}
			r := &reader{api: api, req: req, limit: limit, write: func(events []event) error { return p.print(s.Out, events) }}
			return r.run(ctx)
		}),
	}
}

// request builds the request from the command line.
func request(c *cli.Context, now time.Time) (*controlv1.WatchEventsRequest, error) {
	req := &controlv1.WatchEventsRequest{Filter: &controlv1.EventFilter{All: c.Bool("all")}}
	if text := c.String("since"); text != "" {
		m, err := ParsePosition(text, now)
		if err != nil {
			return nil, iostreams.UsageError("--since %s: %v", text, err)
		}
		req.Since = m.At
		if m.Indexed {
			req.After = &m.Index
		}
	}
	if text := c.String("until"); text != "" {
		m, err := ParsePosition(text, now)
		if err == nil && m.Indexed {
			err = errors.New("want a time")
		}
		if err != nil {
			return nil, iostreams.UsageError("--until %s: %v", text, err)
		}
		req.Until = m.At
	}
	return req, filter(c, req.GetFilter())
}

// filter parses --filter into f.
func filter(c *cli.Context, f *controlv1.EventFilter) error {
	fields := map[string]*[]string{
		"type": &f.Types, "event": &f.Actions, "action": &f.Actions, "node": &f.Nodes, "service": &f.Services, "label": &f.Labels,
	}
	types := []string{"swarm", "node", "service", "task", "user", "network", "secret", "config", "volume", "team", "issuer"}
	for _, text := range c.StringSlice("filter") {
		key, value, ok := strings.Cut(text, "=")
		key, value = strings.ToLower(strings.TrimSpace(key)), strings.TrimSpace(value)
		field := fields[key]
		switch {
		case field == nil:
			return iostreams.WithHint(iostreams.UsageError("events: there is no filter %q", key), "filters are event, label, node, service, type")
		case !ok || value == "":
			return iostreams.UsageError("events: filter %q: want %s=VALUE", text, key)
		case key == "type" && !slices.Contains(types, value):
			return iostreams.WithHint(iostreams.UsageError("events: filter %q: there is no such type", text), "types are "+strings.Join(types, ", "))
		}
		*field = append(*field, value)
	}
	return nil
}
