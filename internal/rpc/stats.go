package rpc

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-project/skep/internal/meter"
)

// callStats counts the calls of a server by method. gRPC rejects unknown methods before, so
// the map cannot grow without limit.
type callStats struct {
	methods sync.Map // full name → *methodStats
	calls   atomic.Int64
	streams atomic.Int64
}

// knownCodes is the number of gRPC codes. Any other code counts as Unknown.
const knownCodes = codes.Unauthenticated + 1

type methodStats struct {
	codes [knownCodes]meter.Counter
	took  meter.DurationHistogram
}

func (s *callStats) of(method string) *methodStats {
	if found, ok := s.methods.Load(method); ok {
		return found.(*methodStats) //nolint:forcetypeassert // nothing else is stored
	}
	made, _ := s.methods.LoadOrStore(method, &methodStats{})
	return made.(*methodStats) //nolint:forcetypeassert // nothing else is stored
}

func (m *methodStats) end(err error) {
	code := status.Code(err)
	if code >= knownCodes {
		code = codes.Unknown
	}
	m.codes[code].Inc()
}

// count is the outermost interceptor of unary calls and records their number, duration
// and result.
func (s *callStats) count(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	begin, of := time.Now(), s.of(info.FullMethod)
	s.calls.Add(1)
	defer s.calls.Add(-1)
	resp, err := next(ctx, req)
	of.took.Since(begin)
	of.end(err)
	return resp, err
}

// countStream records the result of a stream when it ends. It records no duration,
// because that depends on the client.
func (s *callStats) countStream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	of := s.of(info.FullMethod)
	s.streams.Add(1)
	defer s.streams.Add(-1)
	err := next(srv, ss)
	of.end(err)
	return err
}

// Stats are the statistics of a server.
type Stats struct {
	// Calls and Streams are the numbers in progress.
	Calls, Streams int64
	// Methods are the methods called so far, sorted by full name.
	Methods []MethodStats
}

// MethodStats are the statistics of one method.
type MethodStats struct {
	// Method is the full name, "/skep.control.v1.Control/ListNodes".
	Method string
	// Codes counts finished calls by gRPC code name. It omits codes that did not occur.
	Codes map[string]uint64
	// Took is the duration of the calls; empty for streams.
	Took meter.Histogram
}

// Stats returns the current statistics.
func (s *Server) Stats() Stats {
	c := &s.stats
	out := Stats{Calls: c.calls.Load(), Streams: c.streams.Load()}
	names := map[string]*methodStats{}
	c.methods.Range(func(name, of any) bool {
		names[name.(string)] = of.(*methodStats) //nolint:forcetypeassert // nothing else is stored
		return true
	})
	for _, name := range slices.Sorted(maps.Keys(names)) {
		mm := MethodStats{Method: name, Codes: map[string]uint64{}, Took: names[name].took.Read()}
		for code := range knownCodes {
			if n := names[name].codes[code].Value(); n > 0 {
				mm.Codes[code.String()] = n
			}
		}
		out.Methods = append(out.Methods, mm)
	}
	return out
}
