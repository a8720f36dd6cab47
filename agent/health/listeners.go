package health

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/skep-project/skep/agent/exec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// The pause between two readings of the listeners is a tenth of the time since the first reading, within these limits.
	minListenersPause, maxListenersPause = 250 * time.Millisecond, 10 * time.Second
	// listenersPatience limits the wait for a port without a listener. A program that binds the port later is not noticed.
	listenersPatience = 5 * time.Minute
)

// nameserver is the address at which the node, and not the program, listens in each container.
var nameserver = netip.AddrFrom4([4]byte{127, 0, 0, 11})

// A Watch configures [WatchListeners]. All fields but Known are required.
type Watch struct {
	// Ports returns the container's TCP ports to which published ports lead. Changed receives a value after they have changed.
	Ports   func() []uint32
	Changed <-chan struct{}
	// Known is the answer that the task has reported so far.
	Known modelv1.ProbeAnswer
	// OnAnswer receives LOOPBACK if one of the ports has listeners only on loopback, and ADDRESS when that has ended.
	// It is never called for a program that listens on all addresses from the start, so such a task causes no write.
	OnAnswer func(modelv1.ProbeAnswer)
	Log      *slog.Logger
}

// WatchListeners finds out whether a running container listens on a published port only on loopback. It opens no connection.
// It reads the sockets until all ports are open, and again after a change of the ports. While the answer is LOOPBACK, it
// does not give up, because only a later reading can clear that fault.
//
// WatchListeners returns when ctx or the container has ended, or when the answer is ADDRESS, which is final.
func WatchListeners(ctx context.Context, c exec.Controller, w Watch) {
	began, portsChanged := time.Now(), false
	for w.Known != modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS {
		ports := w.Ports()
		open, onLoopback, err := countListeners(ctx, c, ports)
		wasOnLoopback := w.Known == modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK
		switch {
		case ctx.Err() != nil, errors.Is(err, exec.ErrGone), errors.Is(err, exec.ErrNoAddress):
			return
		case err != nil:
			w.Log.LogAttrs(ctx, slog.LevelDebug, "reading the listening ports of a container failed, will retry",
				slog.String("container", c.ContainerID()), slog.Any("err", err))
		case len(ports) == 0:
		case onLoopback > 0 && !wasOnLoopback:
			w.Known = modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK
			w.OnAnswer(w.Known)
		case onLoopback == 0 && wasOnLoopback && (open > 0 || portsChanged): // otherwise the program may be about to bind loopback again
			w.OnAnswer(modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS)
			return
		}
		var next <-chan time.Time
		mayChange := time.Since(began) < listenersPatience || w.Known == modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK
		if open < len(ports) && mayChange {
			next = time.After(min(max(time.Since(began)/10, minListenersPause), maxListenersPause))
		}
		select {
		case <-ctx.Done():
			return
		case <-next:
		case <-w.Changed:
			began, portsChanged = time.Now(), portsChanged || !slices.Equal(ports, w.Ports())
		}
	}
}

// countListeners returns how many of the ports have a listener outside loopback, and how many have listeners only on loopback.
func countListeners(ctx context.Context, c exec.Controller, ports []uint32) (open, onLoopback int, err error) {
	if len(ports) == 0 {
		return 0, 0, nil
	}
	listeners, err := c.Listeners(ctx)
	if err != nil {
		return 0, 0, err
	}
	isOpen := make(map[uint32]bool) // has the ports with a listener
	for _, l := range listeners {
		if port := uint32(l.Port()); l.Addr() != nameserver {
			isOpen[port] = isOpen[port] || !l.Addr().IsLoopback()
		}
	}
	for _, port := range ports {
		if outside, listens := isOpen[port]; outside {
			open++
		} else if listens {
			onLoopback++
		}
	}
	return open, onLoopback, nil
}
