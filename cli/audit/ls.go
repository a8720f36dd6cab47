package audit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/events"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/manager/audit"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func ls(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:    "ls",
		Aliases: []string{"list"},
		Usage:   "list the audit records, the oldest first",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "since", Usage: "show records since `TIME`: a date and time, a duration before now (10m), or a record to continue after (@123)"},
			&cli.StringFlag{Name: "until", Usage: "show records until `TIME`: a date and time, or a duration before now"},
			&cli.StringSliceFlag{Name: "user", Usage: "show only calls of `CALLER`: a user (alice, uid:0), a node (node:ID), swarm (the managers) or anyone (not authenticated)"},
			&cli.StringSliceFlag{Name: "object", Usage: "show only changes of `OBJECT`: its name, the beginning of its id, or KIND:NAME"},
			&cli.StringSliceFlag{Name: "action", Usage: "show only records with `ACTION`, for example CreateService or Enroll"},
			&cli.BoolFlag{Name: "refused", Usage: "show only refused calls"},
			&cli.UintFlag{Name: "tail", Aliases: []string{"n"}, Usage: "start with the newest `N` records", DefaultText: "all"},
			&cli.BoolFlag{Name: "follow", Usage: "keep running and show new records"},
			formatter.TableFormatFlag(),
			&cli.BoolFlag{Name: "no-trunc", Usage: "do not truncate ids and reasons"},
			conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Before: func(c *cli.Context) error {
			_, err := request(c, s.Now())
			return err
		},
		Action: conn.Streaming(s, func(ctx context.Context, c *cli.Context, api *conn.Conn, limit time.Duration) error {
			req, err := request(c, s.Now())
			if err != nil {
				return err
			}
			l := &lister{s: s, look: formatter.OptionsFrom(s, c), noTrunc: c.Bool("no-trunc"), live: req.GetFollow(), req: req}
			err = conn.Follow(ctx, api, controlv1.ControlClient.ReadAudit, req, limit, conn.Listener[controlv1.ReadAuditResponse]{Begin: func() {}, Handle: l.handle})
			if err != nil && len(l.rows) == 0 {
				return err // and omit the table header
			}
			return errors.Join(err, l.flush())
		}),
	}
}

// request builds the request from the command line.
func request(c *cli.Context, now time.Time) (*controlv1.ReadAuditRequest, error) {
	req := &controlv1.ReadAuditRequest{
		Follow: c.Bool("follow"), Tail: uint32(min(c.Uint("tail"), 1<<31)),
		Filter: &controlv1.AuditFilter{Who: c.StringSlice("user"), Objects: c.StringSlice("object"), Did: c.StringSlice("action")},
	}
	if c.Bool("refused") {
		req.Filter.Results = []string{audit.Refused}
	}
	if text := c.String("since"); text != "" {
		m, err := events.ParsePosition(text, now)
		if err != nil {
			return nil, iostreams.UsageError("--since %s: %v", text, err)
		}
		req.Since, req.After = m.At, m.Index
	}
	if text := c.String("until"); text != "" {
		m, err := events.ParsePosition(text, now)
		if err == nil && m.Indexed {
			err = errors.New("want a time")
		}
		if err != nil {
			return nil, iostreams.UsageError("--until %s: %v", text, err)
		}
		req.Until = m.At
	}
	return req, nil
}

// A lister prints records as they arrive, or all in one table.
type lister struct {
	s       *iostreams.Streams
	look    formatter.Options
	noTrunc bool
	live    bool
	req     *controlv1.ReadAuditRequest
	rows    []formatter.Row
}

// handle handles one message and advances the request past its records.
func (l *lister) handle(m *controlv1.ReadAuditResponse) error {
	l.req.After, l.req.Since, l.req.Tail = m.GetAt(), 0, 0
	if l.look.Format == "json" {
		return l.lines(m.GetLines())
	}
	for _, line := range m.GetLines() {
		r, err := audit.Parse(line)
		if err != nil {
			return err
		}
		l.rows = append(l.rows, row(&r, l.noTrunc))
	}
	if l.live {
		return l.flush()
	}
	return nil
}

func (l *lister) lines(lines [][]byte) error {
	if len(lines) == 0 {
		return nil
	}
	_, err := fmt.Fprintf(l.s.Out, "%s\n", bytes.Join(lines, []byte("\n")))
	return err
}

// flush prints the collected records. While records are followed they are not a table,
// because the column widths would change each time.
func (l *lister) flush() error {
	rows := l.rows
	l.rows = nil
	switch {
	case l.look.Format == "json" || l.live && len(rows) == 0:
		return nil
	case l.live && l.look.Format == "":
		return writeLines(l.s.Out, rows)
	case l.look.Format == "" || l.look.Format == "table":
		return writeTable(l.s.Out, l.look, rows)
	}
	return table.Print(l.s.Out, l.look, rows)
}

// writeTable prints the default table, with the changes of each record below its row.
func writeTable(w io.Writer, look formatter.Options, rows []formatter.Row) error {
	var plain, b bytes.Buffer
	if err := table.Print(&plain, look, rows); err != nil {
		return err
	}
	row := -1 // the header
	for line := range bytes.Lines(plain.Bytes()) {
		b.Write(line)
		if row >= 0 && row < len(rows) {
			b.WriteString(changeLines(rows[row]))
		}
		row++
	}
	_, err := w.Write(b.Bytes())
	return err
}

func writeLines(w io.Writer, rows []formatter.Row) error {
	var b bytes.Buffer
	for _, r := range rows {
		b.WriteString(formatLine(r) + "\n" + changeLines(r))
	}
	_, err := w.Write(b.Bytes())
	return err
}
