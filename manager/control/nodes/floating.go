package nodes

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/internal/floatingspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/floating"
	"github.com/skep-project/skep/manager/store"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
	workloadv1 "github.com/skep-project/skep/proto/skep/workload/v1"
)

// holderTimeout limits the wait for holders, so that "ctl node ls" stays quick. A slower one has not answered.
const holderTimeout = 500 * time.Millisecond

// ReplacedHolders returns the holders of a floating address that do not answer while another one does. It calls nodes only if
// several of them report the same address.
func (s *Server) ReplacedHolders(ctx context.Context, snap *store.Snapshot) floating.Replaced {
	if s.cfg.CallNode == nil {
		return nil
	}
	replaced := floating.Replaced{}
	var mu sync.Mutex // guards replaced
	var asked sync.WaitGroup
	for _, a := range snap.Cluster().GetFloatingAddresses() {
		holders := floatingspec.Holders(snap.Nodes(), a.GetAddress())
		if len(holders) < 2 {
			continue
		}
		asked.Go(func() {
			answered := s.ping(ctx, holders)
			mu.Lock()
			defer mu.Unlock()
			for i, n := range holders {
				if !answered[i] && slices.Contains(answered, true) {
					replaced[id.Of(n.GetId())] = true
				}
			}
		})
	}
	asked.Wait()
	return replaced
}

// ping reports for each holder whether it answers. It asks for the certificates of no tasks, which needs neither disk nor runtime.
func (s *Server) ping(ctx context.Context, holders []*modelv1.Node) []bool {
	ctx, stop := context.WithTimeout(ctx, holderTimeout)
	defer stop()
	answered := make([]bool, len(holders))
	var calls sync.WaitGroup
	for i, n := range holders {
		calls.Go(func() {
			req, resp := &workloadv1.ListCertificatesRequest{}, &workloadv1.ListCertificatesResponse{}
			answered[i] = s.cfg.CallNode(ctx, id.Of(n.GetId()), dispatchv1.StreamKind_STREAM_KIND_LIST_CERTIFICATES, req, resp) == nil
		})
	}
	calls.Wait()
	return answered
}
