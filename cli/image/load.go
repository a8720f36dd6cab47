package image

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/grpc"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/imageref"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxPart is the most data in one message, in bytes.
	maxPart = 64 << 10
	// maxLoads limits the nodes that load at the same time. The others wait.
	maxLoads = 8
)

func load(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "load",
		Usage:     "store the images of an archive on nodes, for swarms without a registry",
		ArgsUsage: "FILE|-",
		Description: "FILE is a tar archive from \"docker save\", \"podman save\" or in the format of OCI. It may be compressed with gzip or zstd. " +
			"The command sends it to up to 8 nodes at a time. Create services of these images with --no-resolve-image. " +
			"The exit code is 4 if only some of the nodes have the images.",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "node", Usage: "load the images only on `NODE` (default: all nodes)"},
			conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Before: func(c *cli.Context) error {
			if c.NArg() != 1 {
				return iostreams.WithHint(iostreams.UsageError("image load: want one FILE, or - for standard input"), "docker save app:1 | ctl image load -")
			}
			return nil
		},
		Action: conn.Streaming(s, func(ctx context.Context, c *cli.Context, api *conn.Conn, limit time.Duration) error {
			in := s.In
			if path := c.Args().First(); path != "-" {
				f, err := os.Open(path)
				if err != nil {
					return iostreams.UsageError("image load: %v", err)
				}
				defer f.Close()
				in = f
			}
			l := loader{api: api, limit: limit}
			nodes, err := l.nodes(ctx, c.StringSlice("node"))
			if err != nil {
				return err
			}
			return l.loadAll(ctx, nodes, in)
		}),
	}
}

// A loader sends an archive to nodes. limit applies to each answer of a manager, and not to the transfer.
type loader struct {
	api   *conn.Conn
	limit time.Duration
}

// A target is a node that gets the images.
type target struct{ ref, name string }

// nodes returns the named nodes, or all accepted ones.
func (l loader) nodes(ctx context.Context, named []string) (out []target, err error) {
	for _, ref := range named {
		out = append(out, target{ref, ref})
	}
	if len(out) > 0 {
		return out, nil
	}
	ctx, stop := context.WithTimeout(ctx, l.limit)
	defer stop()
	all, _, err := conn.ListNodes(ctx, l.api, nil)
	formatter.SortNodes(all)
	for _, v := range all {
		if n := v.GetNode(); n.GetMembership() != modelv1.Membership_MEMBERSHIP_PENDING {
			out = append(out, target{formatter.ID(n.GetId()), formatter.NodeName(n)})
		}
	}
	return out, err
}

// loadAll continues after an error of a node.
func (l loader) loadAll(ctx context.Context, nodes []target, in io.Reader) error {
	archive, done, err := repeatable(in, len(nodes))
	if err != nil {
		return fmt.Errorf("image load: %w", err)
	}
	defer done()
	var errs []error
	var last []*controlv1.LoadedImage
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var started []func() ([]*controlv1.LoadedImage, error)
	for i, n := range nodes {
		for len(started) < min(i+maxLoads, len(nodes)) {
			started = append(started, l.start(ctx, nodes[len(started)].ref, archive()))
		}
		loaded, err := started[i]()
		if len(loaded) > 0 {
			last = loaded
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("load images on %s: %w", n.name, err))
		}
		for _, img := range loaded {
			if err := l.api.Streams().Println("%s: loaded %s", n.name, imageref.Short(img.GetName(), true)); err != nil {
				return err
			}
		}
	}
	l.explainTrust(ctx, last)
	if len(errs) > 0 && len(errs) < len(nodes) {
		errs = append(errs, &iostreams.Error{
			Code: iostreams.ExitPartial, Err: fmt.Errorf("%d of %d nodes have not loaded the images", len(errs), len(nodes)),
			Hint: "repeat the command for them with --node NODE",
		})
	}
	return errors.Join(errs...)
}

// explainTrust shows the digests of loaded images if the swarm has rules, because only a rule for its digest trusts such an image.
func (l loader) explainTrust(ctx context.Context, loaded []*controlv1.LoadedImage) {
	if len(loaded) == 0 {
		return
	}
	ctx, stop := context.WithTimeout(ctx, l.limit)
	defer stop()
	if rules, _ := readTrust(ctx, l.api); len(rules.GetRules()) == 0 { // the load has succeeded, so an error only loses the advice
		return
	}
	for _, img := range loaded {
		name, _, _ := strings.Cut(imageref.Short(img.GetName(), true), "@")
		l.api.Streams().Info("services must name it as %s@%s, after: ctl image trust add %[1]s@%[2]s", name, img.GetDigest())
	}
}

// repeatable returns a function that reads in from its beginning, up to the given number of times. It copies a pipe
// to a temporary file if that is necessary.
func repeatable(in io.Reader, times int) (archive func() io.Reader, done func(), err error) {
	if times <= 1 {
		return func() io.Reader { return in }, func() {}, nil
	}
	if f, is := in.(*os.File); is {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			return func() io.Reader { return io.NewSectionReader(f, 0, info.Size()) }, func() {}, nil
		}
	}
	f, err := os.CreateTemp("", "ctl-images")
	if err != nil {
		return nil, nil, err
	}
	removed := os.Remove(f.Name()) == nil // so the file ends with the process, in any case
	done = func() {
		if _ = f.Close(); !removed {
			_ = os.Remove(f.Name()) // Windows removes only a closed file
		}
	}
	size, err := io.Copy(f, in)
	if err != nil {
		done()
		return nil, nil, err
	}
	return func() io.Reader { return io.NewSectionReader(f, 0, size) }, done, nil
}

type loadStream = grpc.BidiStreamingClient[controlv1.LoadImageRequest, controlv1.LoadImageResponse]

// start opens a stream to one node, and sends the archive in the background. result waits for the end.
func (l loader) start(ctx context.Context, node string, archive io.Reader) (result func() ([]*controlv1.LoadedImage, error)) {
	ctx, stop := context.WithCancel(ctx)
	stream, err := conn.Open(ctx, l.api, l.limit, func(ctx context.Context, api controlv1.ControlClient) (loadStream, error) {
		stream, err := api.LoadImage(ctx)
		if err != nil {
			return nil, err
		}
		_ = stream.Send(&controlv1.LoadImageRequest{Start: &controlv1.LoadImageStart{Ref: node}}) // Recv returns the reason of an error
		_, err = stream.Recv()
		return stream, err
	})
	var loaded []*controlv1.LoadedImage
	var sending sync.WaitGroup
	sending.Go(func() {
		defer stop()
		if err == nil {
			loaded, err = transfer(stream, archive)
		}
	})
	return func() ([]*controlv1.LoadedImage, error) {
		sending.Wait()
		return loaded, err
	}
}

// transfer sends the archive, and returns the images that the node has stored.
func transfer(stream loadStream, archive io.Reader) ([]*controlv1.LoadedImage, error) {
	if err := send(stream, archive); err != nil {
		return nil, err
	}
	resp, err := stream.Recv()
	if err == nil && len(resp.GetImages()) == 0 || errors.Is(err, io.EOF) {
		err = errors.New("the node did not confirm the images")
	}
	return resp.GetImages(), err
}

// send sends an archive. It returns only the errors of archive: for those of the stream, Recv returns the reason.
func send(stream loadStream, archive io.Reader) error {
	var part bytes.Buffer // Send has encoded it when it returns
	for {
		part.Reset()
		if _, err := part.ReadFrom(io.LimitReader(archive, maxPart)); err != nil {
			return err
		}
		end := part.Len() < maxPart
		if sent := stream.Send(&controlv1.LoadImageRequest{Data: part.Bytes(), End: end}) == nil; end || !sent {
			return nil
		}
	}
}
