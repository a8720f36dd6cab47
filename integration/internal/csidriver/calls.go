package csidriver

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// A Fault is what happens to a call in place of its answer.
type Fault int

const (
	// Fail answers with an error that contains FailText. The call has no effect.
	Fail Fault = iota
	// Hang delays the call until the fault ends. If the caller gives up first, the call has no effect.
	Hang
	// HangAfter lets a call of the controller take effect, and delays its answer until the fault ends.
	HangAfter
)

// FailText is the message of the fault Fail.
const FailText = "the storage is out of order"

type fault struct {
	kind        Fault
	method, tag string
	ended       chan struct{}
}

// A call is an entry of the log.
type call struct {
	at                        time.Time
	method, tag, host, answer string
}

// Inject applies a fault to the calls of a method, such as "CreateVolume", for the volumes with a tag, until end is called.
func (s *Storage) Inject(kind Fault, method, tag string) (end func()) {
	f := &fault{kind, method, tag, make(chan struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults = append(s.faults, f)
	return sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.faults = slices.DeleteFunc(s.faults, func(other *fault) bool { return other == f })
		close(f.ended)
	})
}

// Count returns how many calls of a method have begun for the volumes with a tag.
func (s *Storage) Count(method, tag string) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.calls {
		if c.method == method && c.tag == tag {
			n++
		}
	}
	return n
}

// Log returns a line for each call about a volume since a time.
func (s *Storage) Log(since time.Time) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var b strings.Builder
	for _, c := range s.calls {
		if !c.at.Before(since) {
			fmt.Fprintf(&b, "%s %s %q %s: %s\n", c.at.Format("15:04:05.000"), c.method, c.tag, c.host, c.answer)
		}
	}
	return b.String()
}

// TakeViolations returns the violations of CSI's order since its last call.
func (s *Storage) TakeViolations() (taken []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	taken, s.violations = s.violations, nil
	return taken
}

// ForcedDetach is the violation that a failover commits on purpose, if the lost host still has power.
func ForcedDetach(host string) string { return "detach from " + host + ", which has the volume staged" }

// violation records a violation, and returns the error that refuses its call.
func (s *Storage) violation(text string) error {
	s.violations = append(s.violations, text)
	return status.Error(codes.FailedPrecondition, text)
}

func (s *Storage) caller(ctx context.Context) string {
	p, _ := peer.FromContext(ctx) // each call of a server has one
	return s.hostAt(p.Addr)
}

func isDone(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, doneHeader)) > 0
}

// intercept runs the handler of a call with the lock held, and adds the log and the faults.
func (s *Storage) intercept(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	apply := func() (any, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if r, ok := req.(interface{ GetSecrets() map[string]string }); ok {
			if want := s.optionsOf(req)[keyOption]; want != "" && r.GetSecrets()[keyOption] != want {
				return nil, status.Error(codes.Unauthenticated, "the secret key is wrong")
			}
		}
		return handler(ctx, req)
	}
	method := path.Base(info.FullMethod)
	if isDone(ctx) || !strings.HasSuffix(method, "Volume") {
		return apply()
	}
	c, f := s.begin(method, s.caller(ctx), req)
	answer, err := f.around(ctx, apply)
	s.mu.Lock()
	defer s.mu.Unlock()
	c.answer = strings.TrimSpace(status.Code(err).String() + " " + status.Convert(err).Message())
	return answer, err
}

// begin logs a call, and returns its fault or nil.
func (s *Storage) begin(method, host string, req any) (*call, *fault) {
	if r, ok := req.(interface{ GetNodeId() string }); ok {
		host = r.GetNodeId()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c := &call{time.Now(), method, s.optionsOf(req)[tagOption], host, "no answer"}
	s.calls = append(s.calls, c)
	for _, f := range s.faults {
		if f.method == method && f.tag == c.tag {
			return c, f
		}
	}
	return c, nil
}

// optionsOf returns the options of the volume that a request is about.
func (s *Storage) optionsOf(req any) map[string]string {
	switch r := req.(type) {
	case *csi.CreateVolumeRequest:
		return r.GetParameters()
	case interface{ GetVolumeId() string }:
		if v := s.volumes[r.GetVolumeId()]; v != nil {
			return v.options
		}
	}
	return nil
}

// around runs a call under the fault, which may be nil.
func (f *fault) around(ctx context.Context, apply func() (any, error)) (any, error) {
	switch {
	case f == nil:
		return apply()
	case f.kind == Fail:
		return nil, status.Error(codes.Internal, FailText)
	case f.kind == HangAfter:
		answer, err := apply()
		apply = func() (any, error) { return answer, err }
	}
	select {
	case <-f.ended:
		return apply()
	case <-ctx.Done():
		return nil, status.FromContextError(ctx.Err()).Err()
	}
}
