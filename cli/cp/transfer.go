package cp

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/tarcopy"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// maxPart is the most data in one message, in bytes.
const maxPart = 64 << 10

// A transfer copies between a task and this host.
type transfer struct {
	from, to      location
	owner, follow bool

	s     *iostreams.Streams
	api   *conn.Conn
	limit time.Duration
}

// download copies from a task and returns the size of the archive.
func (t *transfer) download(ctx context.Context) (size int64, err error) {
	if err := checkDestination(t.to.path); err != nil {
		return 0, err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	_, release := t.s.Signals(syscall.SIGHUP) // a closed terminal must not end the process in the middle of a file
	defer release()
	r := &received{data: &mem.Reader{}}
	first, err := conn.Open(ctx, t.api, t.limit, func(ctx context.Context, api controlv1.ControlClient) (*controlv1.CopyFromResponse, error) {
		if r.stream, err = api.CopyFrom(ctx, &controlv1.CopyFromRequest{Ref: t.from.task, Path: t.from.path, Follow: t.follow}); err != nil {
			return nil, err
		}
		return r.stream.Recv()
	})
	if err != nil {
		return 0, err
	}
	err = t.store(r, first.GetSource().GetDirectory())
	if r.err != nil {
		return r.size, r.err // the cause of err
	}
	return r.size, tarcopy.At(tarcopy.OnThisHost, err)
}

// store writes the archive of a task to this host. directory is true if the source is a directory.
func (t *transfer) store(r *received, directory bool) error {
	if t.to.path == standard {
		_, err := io.Copy(iostreams.Raw(t.s.Out), r)
		return err
	}
	to, err := absolute(t.to.path)
	if err != nil {
		return err
	}
	root, err := t.openHost()
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // it is only a directory
	// A compromised node must not choose the name of the copy, for example that of a file which a shell
	// reads at its start.
	source := tarcopy.SourceOf(t.from.path, directory)
	if err := root.Extract(r, to, &source, t.owner); err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, r) // an archive ends with zeros; an error of the node comes after them
	return err
}

// checkDestination refuses a symbolic link, which an earlier copy from a hostile container can have
// created. "link/" names the directory to which it leads.
func checkDestination(path string) error {
	if path == standard {
		return nil
	}
	found, err := os.Lstat(path)
	if err != nil || found.Mode()&fs.ModeSymlink == 0 {
		return nil //nolint:nilerr // the copy creates the file, or returns a better error
	}
	target, _ := os.Readlink(path) // only for the message
	return iostreams.WithHint(tarcopy.At(tarcopy.OnThisHost, fmt.Errorf("%s is a symbolic link to %q", path, target)), "name the file to which it leads")
}

// received is the archive of a task.
type received struct {
	stream grpc.ServerStreamingClient[controlv1.CopyFromResponse]
	data   *mem.Reader
	size   int64
	err    error // that ended the stream early
}

func (r *received) Read(p []byte) (int, error) {
	for r.data.Remaining() == 0 {
		var m rpc.Encoded // its data stays in the buffers of the stream, and causes no garbage
		err := r.stream.RecvMsg(&m)
		if err == nil && !m.Unwrap(rpc.DataField) {
			err = errors.New("cp: the node has sent something else than the archive")
		}
		if err != nil {
			if !errors.Is(err, io.EOF) {
				r.err = err
			}
			return 0, err
		}
		r.data = m.Reader()
	}
	n, err := r.data.Read(p)
	r.size += int64(n)
	return n, err
}

// upload copies to a task and returns the size of the archive.
func (t *transfer) upload(ctx context.Context) (size int64, err error) {
	start := &controlv1.CopyToStart{Ref: t.to.task, Path: t.to.path, KeepOwner: t.owner}
	if t.from.path == standard {
		return t.send(ctx, start, t.s.In)
	}
	from, err := absolute(t.from.path)
	if err != nil {
		return 0, tarcopy.At(tarcopy.OnThisHost, err)
	}
	root, err := t.openHost()
	if err != nil {
		return 0, tarcopy.At(tarcopy.OnThisHost, err)
	}
	defer root.Close() //nolint:errcheck // it is only a directory
	// The description of the source comes before the first byte of the archive, and the stream begins
	// with it.
	archive, described := io.Pipe()
	source := make(chan tarcopy.Source, 1)
	written := make(chan error, 1)
	go func() {
		err := root.Archive(described, from, t.follow, func(s tarcopy.Source) error { source <- s; return nil })
		written <- err
		_ = described.CloseWithError(err) // never fails
	}()
	defer archive.Close() //nolint:errcheck // the end of a pipe
	select {
	case err := <-written:
		return 0, tarcopy.At(tarcopy.OnThisHost, err) // it ends before the first byte only with an error
	case s := <-source:
		start.Source = &controlv1.CopySource{Name: s.Name, Directory: s.Directory, Contents: s.Contents}
	}
	return t.send(ctx, start, archive)
}

// send opens a stream to the task and sends an archive of this host.
func (t *transfer) send(ctx context.Context, start *controlv1.CopyToStart, archive io.Reader) (size int64, err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	s := &sent{}
	if _, err := conn.Open(ctx, t.api, t.limit, func(ctx context.Context, api controlv1.ControlClient) (*controlv1.CopyToResponse, error) {
		if s.stream, err = api.CopyTo(ctx); err != nil {
			return nil, err
		}
		if err := s.stream.Send(&controlv1.CopyToRequest{Start: start}); err != nil && !errors.Is(err, io.EOF) { // after io.EOF, Recv returns the reason
			return nil, err
		}
		return s.stream.Recv()
	}); err != nil {
		return 0, err
	}
	buffered := bufio.NewWriterSize(s, maxPart)
	_, err = io.Copy(buffered, hostReader{archive})
	if err := errors.Join(err, buffered.Flush()); err != nil && !errors.Is(err, io.EOF) {
		return s.size, err
	}
	_ = s.stream.Send(&controlv1.CopyToRequest{End: true}) // Recv returns the reason of an error
	m, err := s.stream.Recv()
	if err == nil && !m.GetDone() || errors.Is(err, io.EOF) {
		err = errors.New("cp: the node did not confirm the copy")
	}
	return s.size, err
}

// A hostReader reads from this host, and its errors say so.
type hostReader struct{ io.Reader }

func (r hostReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		err = tarcopy.At(tarcopy.OnThisHost, err)
	}
	return n, err
}

// sent is the archive for a task.
type sent struct {
	stream grpc.BidiStreamingClient[controlv1.CopyToRequest, controlv1.CopyToResponse]
	size   int64
}

func (s *sent) Write(p []byte) (int, error) {
	for at := 0; at < len(p); at += maxPart {
		part := p[at:min(len(p), at+maxPart)]
		if err := s.stream.Send(&controlv1.CopyToRequest{Data: part}); err != nil {
			return at, err
		}
		s.size += int64(len(part))
	}
	return len(p), nil
}
