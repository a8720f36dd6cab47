package logs

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
)

// maxAbandoned limits the requests that still wait for the disk after their caller has left, because each keeps a thread.
// Further requests are refused until the disk answers.
const maxAbandoned = 16

// Read sends the lines that req requests, as [localv1.ReadLogsResponse] messages. It waits while send does. With follow, it
// returns when ctx ends or no requested log can grow.
//
// Read returns an error if the disk hangs. It does not touch a disk on which the writer hangs, because a process cannot exit
// while one of its threads waits for such a disk.
func (r *Reader) Read(ctx context.Context, req *localv1.ReadLogsRequest, send func(proto.Message) error) error {
	if Fault(r.RunDir) == hungDisk || r.abandoned.Load() >= maxAbandoned {
		return errHung
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var progress atomic.Uint64
	responses, sent, result := make(chan proto.Message), make(chan error, 1), make(chan error)
	left := make(chan struct{}) // closed when Read has returned
	defer close(left)
	pass := func(m proto.Message) error { // send must not run after Read has returned
		select {
		case responses <- m:
			return <-sent
		case <-left:
			return errHung
		}
	}
	go func() {
		err := r.read(ctx, req, pass, &progress)
		select {
		case result <- err:
		case <-left:
			r.abandoned.Add(-1)
		}
	}()
	tick := time.NewTicker(cmp.Or(r.hangTime, hangTime) / hangSteps)
	defer tick.Stop()
	for seen, idle := uint64(0), 0; idle <= hangSteps; {
		select {
		case err := <-result:
			return err
		case m := <-responses:
			sent <- send(m)
			idle = 0
		case <-tick.C:
			if idle++; progress.Load() != seen {
				seen, idle = progress.Load(), 0
			}
			if Fault(r.RunDir) == hungDisk {
				idle = hangSteps + 1
			}
		}
	}
	r.abandoned.Add(1)
	return errHung
}
