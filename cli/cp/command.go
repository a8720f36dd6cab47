// Package cp implements "ctl cp", which copies files between this host and a task on any node.
//
// It owns the flags and the two forms of a path. Package tarcopy owns the rules for names and the
// archive format.
package cp

import (
	"context"
	"path/filepath"
	"strings"
	"time"

	units "github.com/docker/go-units"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
)

// Command returns "ctl cp".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "cp",
		Usage:     "copy files between a running task and this host",
		ArgsUsage: "TASK:PATH DEST|- | SOURCE|- TASK:PATH",
		Description: "TASK is SERVICE.SLOT, such as web.1, the id of a task, or a service with one running task. A directory whose path ends in \"/.\" is copied without its name. " +
			"\"-\" reads a tar archive from the standard input, or writes one to the standard output. Devices, pipes and sockets are omitted.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "archive", Aliases: []string{"a"}, Usage: "keep the owners of the files"},
			&cli.BoolFlag{Name: "follow-link", Aliases: []string{"L"}, Usage: "if the source is a link, copy the file to which it leads"},
			&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "do not print how much was copied"},
			conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Before: func(c *cli.Context) error {
			_, err := parse(c)
			return err
		},
		Action: conn.Streaming(s, func(ctx context.Context, c *cli.Context, api *conn.Conn, limit time.Duration) error {
			t, err := parse(c)
			if err != nil {
				return err
			}
			t.s, t.api, t.limit = s, api, limit
			api.Waiting("the node of the task")
			run := t.upload
			if t.from.task != "" {
				run = t.download
			}
			size, err := run(ctx)
			if _, terminal := s.Terminal(); err == nil && terminal && !c.Bool("quiet") {
				s.Info("copied %s to %s", units.HumanSizeWithPrecision(float64(size), 3), c.Args().Get(1))
			}
			return err
		}),
	}
}

// standard is the path that means the standard input or output.
const standard = "-"

// A location is a path in a task, or on this host if task is empty.
type location struct{ task, path string }

// parseLocation parses TASK:PATH or a local path. As in Docker, a local path with a colon begins with
// "/" or ".", or on Windows with a drive.
func parseLocation(text string) (location, error) {
	task, path, remote := strings.Cut(text, ":")
	switch {
	case text == "":
		return location{}, iostreams.UsageError("cp: a path is empty")
	case filepath.IsAbs(text) || !remote || strings.HasPrefix(text, "."):
		return location{path: text}, nil
	case task == "" || path == "":
		return location{}, iostreams.UsageError("cp: %q: want TASK:PATH", text)
	}
	return location{task: task, path: path}, nil
}

// parse returns the copy that the command line describes.
func parse(c *cli.Context) (*transfer, error) {
	if c.NArg() != 2 {
		return nil, iostreams.WithHint(iostreams.UsageError("cp: want a source and a destination, got %d arguments", c.NArg()), "for example: ctl cp web.1:/etc/hosts .")
	}
	from, err := parseLocation(c.Args().Get(0))
	if err != nil {
		return nil, err
	}
	to, err := parseLocation(c.Args().Get(1))
	if err != nil {
		return nil, err
	}
	switch {
	case from.task != "" && to.task != "":
		return nil, iostreams.WithHint(iostreams.UsageError("cp: copying between two tasks is not supported"), "copy through this host: ctl cp "+c.Args().Get(0)+" - | ctl cp - "+c.Args().Get(1))
	case from.task == "" && to.task == "":
		return nil, iostreams.WithHint(iostreams.UsageError("cp: neither path is in a task"), "a path in a task is TASK:PATH, such as web.1:/etc/hosts")
	}
	return &transfer{from: from, to: to, owner: c.Bool("archive"), follow: c.Bool("follow-link")}, nil
}

// absolute returns a local path from the root directory, with slashes. It keeps the end that names a directory.
func absolute(path string) (string, error) {
	full, err := filepath.Abs(path)
	full, path = filepath.ToSlash(full), filepath.ToSlash(path)
	switch {
	case path == "." || strings.HasSuffix(path, "/."):
		full += "/."
	case strings.HasSuffix(path, "/"):
		full += "/"
	}
	return full, err
}
