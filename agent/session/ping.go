package session

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-project/skep/internal/wait"
	raftv1 "github.com/skep-project/skep/proto/skep/raft/v1"
)

// The leader shows a node as Unknown after half a lease without a heartbeat. With the default settings, that is
// earlier than the deadline of a confirmation. So the client pings its manager while a confirmation is late, and tries
// another one in time if the manager itself is silent. A manager that only waits for a leader keeps its sessions.
//
// These are the times in sixteenths of the lease.
const (
	pingParts = 16
	// pingAfter counts from the newest confirmed heartbeat.
	pingAfter = 6
	// pingTimeout leaves one part for the next session.
	pingTimeout = 1
	// pingPeriod is the longest heartbeat period with pings. With a longer one, which busy managers request, a
	// confirmation is not late yet at pingAfter.
	pingPeriod = 4
)

// watchManager sends the event unconfirmed if the manager does not answer a ping, until ctx ends. It sends at most one
// ping between two confirmations.
func (ms *managerStream) watchManager(ctx context.Context, conn *grpc.ClientConn) {
	var pinged uint64
	for {
		beat, at := ms.heartbeats.pingTime()
		period, lease := ms.heartbeats.timings()
		pause := time.Until(at)
		if beat == pinged || period > lease*pingPeriod/pingParts {
			pause = period
		} else if pause <= 0 {
			pinged = beat
			if !answersPing(ctx, conn, lease*pingTimeout/pingParts) && !ms.heartbeats.allConfirmed() {
				ms.client.sendEvent(ctx, event{stream: ms, kind: unconfirmed})
			}
			continue
		}
		if !wait.Sleep(ctx, pause) {
			return
		}
	}
}

// answersPing reports whether a ping ends within limit. A refusal is an answer too.
func answersPing(ctx context.Context, conn *grpc.ClientConn, limit time.Duration) bool {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	late := time.AfterFunc(limit, stop)
	_, _ = raftv1.NewRaftClient(conn).Ping(ctx, &raftv1.PingRequest{})
	return late.Stop()
}

// pingTime returns the number of the newest confirmed heartbeat, 0 if there is none, and the time for a ping
// unless the leader confirms another one.
func (h *heartbeats) pingTime() (beat uint64, at time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.everConfirmed {
		return 0, time.Time{}
	}
	return h.alive.beat, h.alive.at.Add(h.lease * pingAfter / pingParts)
}
