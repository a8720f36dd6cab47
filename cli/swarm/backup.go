package swarm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/manager/backup"
	"github.com/skep-project/skep/manager/backup/seal"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

func backupCommand(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "backup",
		Usage:     "save the swarm's state in an encrypted file",
		ArgsUsage: "FILE|-",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "recipient", Aliases: []string{"r"}, Usage: "encrypt the backup for the age `KEY` (age1…)"},
			&cli.StringSliceFlag{Name: "recipients-file", Aliases: []string{"R"}, Usage: "encrypt the backup for the age keys in `FILE`, one per line"},
			passphraseFlag(),
			&cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "overwrite an existing file"},
			&cli.BoolFlag{Name: "stale", Usage: "save this manager's state without contacting the other managers"},
			conn.TimeoutFlag(conn.TaskTimeout),
		},
		Subcommands: []*cli.Command{downloadBackup(s), listBackups(s), verify(s)},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			return takeBackup(ctx, s, c, api)
		}),
	}
}

// takeBackup checks the whole command line before it requests the state.
func takeBackup(ctx context.Context, s *iostreams.Streams, c *cli.Context, api *conn.Conn) error {
	path, err := backupPath(c)
	if err != nil {
		return err
	}
	out, err := sinkFor(s, path, c.Bool("force"))
	if err != nil {
		return err
	}
	defer out.cleanUp()
	info, err := conn.CallLocal(ctx, api, localv1.LocalClient.Info, &localv1.InfoRequest{})
	if err != nil {
		return err
	}
	lock, err := lockFromFlags(ctx, s, c, info.GetFipsRequired())
	if err != nil {
		return err
	}
	api.Waiting("the daemon to send the swarm's state")
	daemon, err := conn.Local(ctx, api)
	if err != nil {
		return err
	}
	stream, err := daemon.Backup(ctx, &localv1.BackupRequest{Stale: c.Bool("stale")})
	if err != nil {
		return err
	}
	count := &counter{w: out}
	im, err := receive(stream, lock, count)
	if err != nil {
		return err
	}
	if err := out.commit(); err != nil {
		return err
	}
	return printSaved(s, path, im, count.n)
}

// receive encrypts the daemon's data on its way to out. At the same time it decodes the
// data as a restore would, and returns the decoded image.
func receive(stream grpc.ServerStreamingClient[localv1.BackupResponse], lock seal.Lock, out io.Writer) (*backup.Image, error) {
	closing, err := lock.Encrypt(out)
	if err != nil {
		return nil, err
	}
	r, w := io.Pipe()
	var im *backup.Image
	var rerr error
	var reading sync.WaitGroup
	reading.Go(func() {
		im, rerr = backup.Read(r)
		r.CloseWithError(errors.Join(rerr, io.ErrClosedPipe)) // stops the writer
	})
	err = copyOut(stream, io.MultiWriter(closing, w))
	w.CloseWithError(err) // nil means the end of the data
	reading.Wait()
	switch {
	case err != nil && (rerr == nil || !errors.Is(err, rerr)):
		return nil, err
	case rerr != nil:
		return nil, fmt.Errorf("read the backup from the daemon: %w", rerr)
	}
	return im, closing.Close()
}

func copyOut(stream grpc.ServerStreamingClient[localv1.BackupResponse], w io.Writer) error {
	for {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if _, err := w.Write(m.GetData()); err != nil {
			return err
		}
	}
}

// counter counts the bytes written.
type counter struct {
	w io.Writer
	n int64
}

// Write writes p.
func (c *counter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}

// printSaved prints a summary of the backup. It uses standard error if the backup goes to
// standard output.
func printSaved(s *iostreams.Streams, path string, im *backup.Image, size int64) error {
	m := im.Manifest
	if m.GetStale() {
		s.Warn("the other managers were not contacted: the backup does not contain changes that this manager has not received yet")
	}
	for _, fault := range im.Check(s.Now()) {
		s.Warn("the state and the backup are inconsistent: " + fault)
	}
	text := fmt.Sprintf("Saved the swarm at index %d: %s; %s, encrypted.", m.GetIndex(), contents(im), formatter.Bytes(size))
	if path == "-" {
		s.Info("%s", text)
		return nil
	}
	return s.Println("%s", text)
}

// contents formats the numbers of objects in a backup.
func contents(im *backup.Image) string {
	n := im.Manifest.GetCounts()
	return fmt.Sprintf("%s (%s), %s, %s", formatter.Count(n.GetNodes(), "node"), formatter.Count(im.Managers(), "manager"), formatter.Count(n.GetServices(), "service"), formatter.Count(n.GetTasks(), "task"))
}

// formatTime formats a time for people and programs.
func formatTime(nanos int64) string { return time.Unix(0, nanos).UTC().Format(time.RFC3339) }
