package exec

import (
	"context"
	"errors"
	"io"
	"os"
	"syscall"
	"time"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// forwarded has the signals that ctl sends on to the program, with their numbers on Linux.
var forwarded = map[os.Signal]uint32{syscall.SIGINT: 2, syscall.SIGTERM: 15}

// sizePoll is the pause between two checks of the console's size.
const sizePoll = 250 * time.Millisecond

// pollSize sends each new size of the console until ctx ends. Windows has no signal for it.
func (s *session) pollSize(ctx context.Context) {
	sent := s.start.GetSize()
	for ticks := time.Tick(sizePoll); ; {
		select {
		case <-ctx.Done():
			return
		case <-ticks:
		}
		if size := s.size(); size.GetWidth() != sent.GetWidth() || size.GetHeight() != sent.GetHeight() {
			sent = size
			_ = s.send(&controlv1.ExecRequest{Resize: size}) // fails if the program has ended
		}
	}
}

// allKeys returns the input of a raw console with Ctrl-Z, for which package os returns io.EOF.
func allKeys(console io.Reader) io.Reader { return keyReader{console} }

type keyReader struct{ console io.Reader }

func (r keyReader) Read(p []byte) (int, error) {
	n, err := r.console.Read(p)
	if errors.Is(err, io.EOF) {
		return copy(p, "\x1a"), nil
	}
	return n, err
}
