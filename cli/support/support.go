// Package support implements "ctl support", which saves what others need to find a fault of a swarm.
//
// It owns the content of the file. Package internal/report collects the part of each host, lists the texts that enter and
// masks them.
//
// Invariants: the values of variables, arguments, labels and options never enter, and neither does the output of containers. A part
// that cannot be read is named in the file, and does not stop the command. If that part has settings, no message of the swarm enters.
package support

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/durable"
)

// Command returns "ctl support".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "support",
		Usage:     "save the state of the swarm and the logs of its daemons for a bug report, without secrets",
		ArgsUsage: "FILE",
		Description: "FILE is a tar archive, compressed with gzip; - is standard output. It has versions, nodes, services, tasks, networks, explanations and events, and of each chosen node the metrics, " +
			"the daemon's journal, the firewall and the disks. It contains names and addresses, but no values of variables, arguments or labels, and no output of containers. " +
			"Tokens, keys and passwords in messages are masked.\n" +
			"The command also works on a worker, without a quorum, and without a daemon. The file missing.txt then names what it could not read.",
		Flags: []cli.Flag{
			&cli.DurationFlag{Name: "since", Value: 24 * time.Hour, Usage: "include the events and log lines of the last `TIME`"},
			&cli.StringSliceFlag{Name: "node", Usage: "include the report of `NODE` (default: all nodes if there are at most 10, else the managers)"},
			&cli.BoolFlag{Name: "list", Usage: "list the files that the archive would contain, and save nothing"},
			conn.TimeoutFlag(time.Minute),
		},
		Before: func(c *cli.Context) error {
			if c.NArg() > 1 || c.NArg() == 0 && !c.Bool("list") {
				return iostreams.WithHint(iostreams.UsageError("support: want one FILE"), "ctl support support.tar.gz")
			}
			if c.Duration("since") <= 0 {
				return iostreams.UsageError("--since %v: want a time such as 30m or 24h", c.Duration("since"))
			}
			return nil
		},
		Action: conn.Streaming(s, run),
	}
}

func run(ctx context.Context, c *cli.Context, api *conn.Conn, limit time.Duration) error {
	s, path := api.Streams(), c.Args().First()
	if !c.Bool("list") {
		if err := checkTarget(s, path); err != nil {
			return err
		}
	}
	b := &bundle{api: api, limit: limit, since: c.Duration("since")}
	if err := b.collect(ctx, c.StringSlice("node")); err != nil {
		return err
	}
	s.Warnings(b.missing)
	if c.Bool("list") {
		return list(s, b.files)
	}
	const saved = "Saved %s in %s. It contains names and addresses: read it before you pass it on."
	count := formatter.Count(uint64(len(b.files)), "file")
	if path == stdout {
		if err := writeArchive(s.Out, b.files, s.Now()); err != nil {
			return fmt.Errorf("support file: %w", err)
		}
		s.Info(saved, count, "the archive")
		return nil
	}
	if err := save(path, b.files, s.Now()); err != nil {
		return err
	}
	return s.Println(saved, count, path)
}

// stdout is the FILE that means standard output.
const stdout = "-"

// checkTarget returns an error if the archive cannot go to path, before the work begins.
func checkTarget(s *iostreams.Streams, path string) error {
	if path == stdout && s.Width() > 0 {
		return iostreams.WithHint(iostreams.UsageError("support: standard output is a terminal, and the archive is binary data"), "name a file, or pipe the output into another command")
	}
	if _, err := os.Lstat(path); err == nil && path != stdout {
		return errExists(path)
	}
	return nil
}

func errExists(path string) error {
	return iostreams.WithHint(iostreams.UsageError("support file %s already exists", path), "choose another name")
}

func list(s *iostreams.Streams, files []file) error {
	lines := []string{"FILE\tSIZE"}
	for _, f := range files {
		lines = append(lines, f.name+"\t"+formatter.Bytes(int64(len(f.text))))
	}
	_, err := io.WriteString(s.Out, formatter.Align(lines))
	return err
}

// save writes a new file that only its owner can read. It leaves no file after an error.
func save(path string, files []file, at time.Time) error {
	f, err := durable.CreateNew(path)
	if errors.Is(err, fs.ErrExist) {
		return errExists(path)
	}
	if err != nil {
		return fmt.Errorf("support file: %w", err)
	}
	if err := errors.Join(writeArchive(f, files, at), f.Close()); err != nil {
		return errors.Join(fmt.Errorf("support file: %w", err), os.Remove(path))
	}
	return nil
}

func writeArchive(out io.Writer, files []file, at time.Time) error {
	compressed := gzip.NewWriter(out)
	w := tar.NewWriter(compressed)
	for _, f := range files {
		if err := w.WriteHeader(&tar.Header{Name: "skep-support/" + f.name, Size: int64(len(f.text)), Mode: 0o600, ModTime: at.Truncate(time.Second)}); err != nil {
			return err
		}
		if _, err := io.WriteString(w, f.text); err != nil {
			return err
		}
	}
	return errors.Join(w.Close(), compressed.Close())
}
