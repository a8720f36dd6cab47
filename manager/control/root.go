package control

import (
	"bytes"
	"context"
	"crypto/x509"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/keys/compromise"
	"github.com/skep-project/skep/manager/keys/rootca"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// RootRotator creates and tests root CAs.
type RootRotator interface {
	// Next creates or validates the root that msg asks for. Its From is nil if the request
	// joins a rotation that is already in progress.
	Next(ctx context.Context, c *modelv1.Cluster, msg *controlv1.RotateRootRequest) (rootca.Next, error)
	// VerifyExternal returns an error unless each of the external CAs signs for the root of c, with
	// the lifetimes in the spec of c.
	VerifyExternal(ctx context.Context, c *modelv1.Cluster, external []*modelv1.ExternalCA) error
}

// watchRootInterval is the minimum time between two messages of WatchRoot, because each
// message counts all nodes.
const watchRootInterval = 200 * time.Millisecond

// GetRoot returns the root CA.
func (s *Server) GetRoot(ctx context.Context, _ *controlv1.GetRootRequest) (*controlv1.GetRootResponse, error) {
	snap := s.snapshot()
	if _, err := cluster(snap); err != nil {
		return nil, err
	}
	return &controlv1.GetRootResponse{Root: rootFor(ctx, snap)}, nil
}

// rootView returns the root CA without its key, and the progress of a rotation and of the
// recovery from a compromised manager.
func rootView(snap *store.Snapshot) *controlv1.RootView {
	return compromise.View(snap.Cluster(), rootca.View(snap))
}

// rootFor returns the view of the root CA for the caller. Only admins see the names of
// users and secrets.
func rootFor(ctx context.Context, snap *store.Snapshot) *controlv1.RootView {
	v := rootView(snap)
	if isAdmin(ctx) {
		return v
	}
	isUser := func(x *modelv1.RootStraggler) bool { return len(x.GetUser()) > 0 }
	if r := v.GetRotation(); r != nil {
		r.By, r.Stragglers = "", slices.DeleteFunc(r.GetStragglers(), isUser)
	}
	if v.GetLast() != nil {
		v.Last = proto.CloneOf(v.GetLast())
		v.Last.Stragglers = slices.DeleteFunc(v.Last.GetStragglers(), isUser)
	}
	if c := v.GetCondemnation(); c != nil {
		c.By, c.Nodes = "", compromise.WithoutExposure(c.GetNodes())
	}
	if x := v.GetCondemned(); x != nil {
		x.Stragglers, x.Nodes = slices.DeleteFunc(x.GetStragglers(), isUser), compromise.WithoutExposure(x.GetNodes())
	}
	return v
}

// RotateRoot starts a rotation of the root CA, or joins the one in progress. This manager
// creates the key of the next root, and the log entry is the first place that stores it.
func (s *Server) RotateRoot(ctx context.Context, msg *controlv1.RotateRootRequest) (*controlv1.RotateRootResponse, error) {
	var next rootca.Next
	create := func(snap *store.Snapshot) (x id.ID, err error) {
		if err := checkRotation(msg); err != nil {
			return x, err
		}
		if err := checkRotatorLimits(ctx, msg); err != nil {
			return x, err
		}
		c, err := cluster(snap)
		if err != nil {
			return x, err
		}
		next, err = s.cfg.Roots.Next(ctx, c, msg)
		return x, err
	}
	_, err := s.change(ctx, msg, create, func(tx *store.Tx, _ id.ID) error {
		c, err := cluster(tx.Snapshot)
		if err != nil {
			return err
		}
		c = proto.CloneOf(c)
		if err := rootca.Begin(c, withoutOverrides(ctx, c, msg), next, callerName(ctx), now(tx.Base())); err != nil {
			return err
		}
		return tx.PutCluster(c)
	})
	if err != nil {
		return nil, err
	}
	return s.rotateRootResponse(ctx, msg), nil
}

// rotateRootResponse returns the answer to a successful request.
func (s *Server) rotateRootResponse(ctx context.Context, msg *controlv1.RotateRootRequest) *controlv1.RotateRootResponse {
	v := rootFor(ctx, s.snapshot())
	return &controlv1.RotateRootResponse{
		Root: v, Joined: v.GetRotation() != nil && !bytes.Equal(v.GetRotation().GetId(), msg.GetRequestId()),
	}
}

func checkRotation(msg *controlv1.RotateRootRequest) error {
	var f faults.List
	cert, key, external := len(msg.GetCertificate()) > 0, len(msg.GetKey()) > 0, len(msg.GetExternal()) > 0
	f.Check(cert == (key || external), "a root CA needs a certificate and either a key or an external CA")
	f.Check(!key || !external, "a root CA has a key or an external CA, not both")
	f.Check(cert || len(msg.GetCross()) == 0, "a cross certificate needs the root CA that it certifies")
	validateExternalCAs(&f, msg.GetExternal())
	expiry := time.Duration(msg.GetCertExpiry())
	f.Check(expiry == 0 || expiry >= ca.MinExpiry, "certificate expiry %v: at least %v", expiry, ca.MinExpiry)
	validateRotationEnd(&f, msg.GetDeadline(), msg.GetOnStraggler())
	return f.Err("rotate root CA")
}

// validateRotationEnd validates the deadline and the straggler policy of a rotation. Zero keeps
// the current value.
func validateRotationEnd(f *faults.List, deadline int64, policy modelv1.StragglerPolicy) {
	d := time.Duration(deadline)
	f.Check(d == 0 || d >= clusterspec.MinRootDeadline && d <= clusterspec.MaxRootDeadline, "deadline %v: want %v to %v", d, clusterspec.MinRootDeadline, clusterspec.MaxRootDeadline)
	_, known := modelv1.StragglerPolicy_name[int32(policy)]
	f.Check(known, "straggler policy: want wait or quarantine")
}

// AbortRootRotation returns to the previous root CA.
func (s *Server) AbortRootRotation(ctx context.Context, msg *controlv1.AbortRootRotationRequest) (*controlv1.AbortRootRotationResponse, error) {
	check := func(*store.Snapshot) (id.ID, error) {
		var f faults.List
		validateRotationEnd(&f, msg.GetDeadline(), msg.GetOnStraggler())
		return id.ID{}, f.Err("rotate root CA")
	}
	_, err := s.change(ctx, msg, check, func(tx *store.Tx, _ id.ID) error {
		c, err := cluster(tx.Snapshot)
		if err != nil {
			return err
		}
		if err := refuseAbort(c); err != nil {
			return err
		}
		c = proto.CloneOf(c)
		if err := rootca.Abort(c, msg, now(tx.Base())); err != nil {
			return err
		}
		return tx.PutCluster(c)
	})
	if err != nil {
		return nil, err
	}
	return &controlv1.AbortRootRotationResponse{Root: rootView(s.snapshot())}, nil
}

// WatchRoot sends the root CA, and sends it again after each change, at most once per
// watchRootInterval. The stream ends if this manager loses contact with the quorum.
func (s *Server) WatchRoot(_ *controlv1.WatchRootRequest, stream grpc.ServerStreamingServer[controlv1.WatchRootResponse]) error {
	w := s.cfg.DB.Watch(store.Key{Kind: store.KindCluster}, store.Key{Kind: store.KindNode}, store.Key{Kind: store.KindUser})
	defer w.Close()
	ticker := time.NewTicker(contactInterval)
	defer ticker.Stop()
	var last *controlv1.RootView
	for {
		w.Take()
		v := rootFor(stream.Context(), s.snapshot())
		if last == nil || rootViewChanged(last, v) {
			if err := stream.Send(&controlv1.WatchRootResponse{Root: v}); err != nil {
				return err
			}
			last = v
		}
		if err := s.awaitRoot(stream.Context(), w.C(), ticker.C); err != nil {
			return err
		}
	}
}

// awaitRoot waits at least watchRootInterval, and then for a change or the next check.
func (s *Server) awaitRoot(ctx context.Context, changed <-chan struct{}, tick <-chan time.Time) error {
	timer := time.NewTimer(watchRootInterval)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-timer.C:
	}
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-changed:
		return nil
	case <-tick: // time alone can expire a user's certificate or end the contact
		return s.cfg.Group.Contact()
	}
}

// rootViewChanged reports whether a and b differ in more than their time.
func rootViewChanged(a, b *controlv1.RootView) bool {
	c := proto.CloneOf(b)
	c.Now = a.GetNow()
	return !proto.Equal(a, c)
}

// validateExternalCAs validates the URLs and certificates of external CAs.
func validateExternalCAs(f *faults.List, cas []*modelv1.ExternalCA) {
	f.Check(len(cas) <= ca.MaxExternalCAs, "%d external CAs: at most %d", len(cas), ca.MaxExternalCAs)
	seen := make(map[string]bool)
	for _, at := range cas {
		f.AddError("external CA", ca.CheckExternalURL(at.GetUrl()))
		f.Check(!seen[at.GetUrl()], "external CA %s: given twice", at.GetUrl())
		seen[at.GetUrl()] = true
		f.Check(len(at.GetTrust()) <= ca.MaxRoots, "external CA %s: %d certificates to trust, at most %d", at.GetUrl(), len(at.GetTrust()), ca.MaxRoots)
		for _, der := range at.GetTrust() {
			_, err := x509.ParseCertificate(der)
			f.AddError("external CA "+at.GetUrl()+": certificate to trust", err)
		}
	}
}
