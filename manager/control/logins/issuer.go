package logins

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/oidc"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/control/request"
	"github.com/skep-project/skep/manager/login"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A change beyond one of these limits is refused.
const (
	maxIssuers = 100
	// maxTrustBytes keeps the answer of GetLogin small, which anyone can request.
	maxTrustBytes = 16 << 10
)

// findIssuer returns the issuer with a name or a whole id.
func findIssuer(snap *store.Snapshot, ref string) (*modelv1.Issuer, error) {
	x, _ := id.Parse(ref)
	named, _ := snap.Holder(store.ClaimIssuerName, ref)
	if i := cmp.Or(snap.Issuer(x), snap.Issuer(named)); i != nil {
		return i, nil
	}
	return nil, lookup.NotFound("issuer", faults.Truncate(ref))
}

func issuersByName(snap *store.Snapshot) []*modelv1.Issuer {
	return slices.SortedFunc(snap.Issuers(), func(a, b *modelv1.Issuer) int { return cmp.Compare(a.GetSpec().GetName(), b.GetSpec().GetName()) })
}

func newView(snap *store.Snapshot, i *modelv1.Issuer) *controlv1.IssuerView {
	v := &controlv1.IssuerView{
		Issuer: i, Rules: uint32(len(i.GetRules())), Audience: login.Audience(i.GetSpec(), id.Of(snap.Cluster().GetId())), KeysGiven: len(i.GetSpec().GetKeys()) > 0,
	}
	for u := range snap.Logins() {
		if bytes.Equal(u.GetLogin().GetIssuer(), i.GetId()) {
			v.Logins++
		}
	}
	return v
}

// ListIssuers returns the issuers without their rules and keys, and the address for logins.
func (s *Server) ListIssuers(context.Context, *controlv1.ListIssuersRequest) (*controlv1.ListIssuersResponse, error) {
	snap := s.cfg.DB.Snapshot()
	resp := &controlv1.ListIssuersResponse{Address: s.address(snap)}
	for _, i := range issuersByName(snap) {
		v := newView(snap, i)
		v.Issuer = &modelv1.Issuer{Meta: i.GetMeta(), Id: i.GetId(), Spec: proto.CloneOf(i.GetSpec())}
		if v.Issuer.Spec.Keys = nil; i.GetFetched() != nil {
			v.Issuer.Fetched = &modelv1.FetchedKeys{At: i.GetFetched().GetAt(), Error: i.GetFetched().GetError()}
		}
		resp.Issuers = append(resp.Issuers, v)
	}
	return resp, nil
}

// GetIssuer returns one issuer.
func (s *Server) GetIssuer(_ context.Context, msg *controlv1.GetIssuerRequest) (*controlv1.GetIssuerResponse, error) {
	snap := s.cfg.DB.Snapshot()
	i, err := findIssuer(snap, msg.GetRef())
	if err != nil {
		return nil, err
	}
	return &controlv1.GetIssuerResponse{Issuer: newView(snap, i), Address: s.address(snap)}, nil
}

// cleanSpec validates the settings of an issuer, and returns them as the state stores them.
func cleanSpec(spec *modelv1.IssuerSpec) (*modelv1.IssuerSpec, error) {
	var f faults.List
	login.CheckIssuer(&f, spec)
	f.AddError("URL", oidc.CheckIssuerURL(spec.GetUrl()))
	if spec.GetRedirect() != "" {
		_, err := oidc.ParseRedirect(spec.GetRedirect())
		f.AddError("redirect", err)
	}
	f.Check(len(slices.Concat(spec.GetTrust()...)) <= maxTrustBytes, "certificates to trust: at most %d KiB", maxTrustBytes>>10)
	if spec = proto.CloneOf(spec); len(spec.GetKeys()) > 0 {
		var err error
		spec.Keys, err = login.CleanKeys(spec.GetKeys())
		f.AddError("keys", err)
	}
	return spec, f.Err("issuer " + faults.Truncate(spec.GetName()))
}

// firstKeys fetches the keys for new settings, so that an admin learns at once that they do not work. It returns nil if spec has keys,
// or is that of the swarm itself.
func (s *Server) firstKeys(ctx context.Context, spec *modelv1.IssuerSpec) (*modelv1.FetchedKeys, error) {
	switch own, hasKeys := isOwn(s.cfg.DB.Snapshot().Cluster(), spec), len(spec.GetKeys()) > 0; {
	case own && hasKeys:
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "issuer %s: %s stands for the services of this swarm, whose current keys the managers have", spec.GetName(), spec.GetUrl()),
			"leave out --keys")
	case own || hasKeys:
		return nil, nil
	}
	keys, err := s.fetchKeys(ctx, spec)
	if err != nil {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "issuer %s: the leader cannot fetch its keys: %s", spec.GetName(), rpc.OneLine(err.Error(), maxReason)),
			"check the URL; a private CA needs --ca FILE, and managers without a route to the issuer need HTTPS_PROXY or --keys FILE")
	}
	return keys, nil
}

// checkNewIssuer returns an error if the swarm cannot have an issuer beside its others.
func checkNewIssuer(snap *store.Snapshot, spec *modelv1.IssuerSpec) error {
	_, nameTaken := snap.Holder(store.ClaimIssuerName, spec.GetName())
	twin, hasTwin := snap.Holder(store.ClaimIssuerClient, store.IssuerClientKey(spec))
	switch {
	case nameTaken:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "issuer %s already exists", spec.GetName()), "change it with: ctl issuer update "+spec.GetName())
	case hasTwin:
		name := snap.Issuer(twin).GetSpec().GetName()
		return rpc.Refuse(rpc.Errorf(errdefs.ErrAlreadyExists, "issuer %s already has this URL and client id", name), "add rules to it: ctl issuer allow --claim NAME=VALUE --role ROLE "+name)
	case len(slices.Collect(snap.Issuers())) >= maxIssuers:
		return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "the swarm has reached the limit of %d issuers", maxIssuers), "remove issuers that are not needed: ctl issuer rm ISSUER")
	}
	return nil
}

// CreateIssuer creates an issuer without rules.
func (s *Server) CreateIssuer(ctx context.Context, msg *controlv1.CreateIssuerRequest) (*controlv1.CreateIssuerResponse, error) {
	i := &modelv1.Issuer{Id: id.New().Bytes()}
	prepare := func(snap *store.Snapshot) (x id.ID, err error) {
		if i.Spec, err = cleanSpec(msg.GetSpec()); err != nil {
			return x, err
		}
		if err := checkNewIssuer(snap, i.GetSpec()); err != nil {
			return x, err
		}
		i.Fetched, err = s.firstKeys(ctx, i.GetSpec())
		return id.Of(i.GetId()), err
	}
	a, err := request.Change(ctx, s.cfg.DB, msg, prepare, func(tx *store.Tx, x id.ID) error {
		if err := checkNewIssuer(tx.Snapshot, i.GetSpec()); err != nil {
			return err
		}
		return errors.Join(tx.PutIssuer(i), tx.Claim(store.ClaimIssuerName, i.GetSpec().GetName(), x), tx.Claim(store.ClaimIssuerClient, store.IssuerClientKey(i.GetSpec()), x))
	})
	if err != nil {
		return nil, err
	}
	snap := s.cfg.DB.Snapshot()
	return &controlv1.CreateIssuerResponse{Issuer: newView(snap, snap.Issuer(a.Object)), Address: s.address(snap)}, nil
}

// UpdateIssuer replaces the settings of an issuer. Its logins keep their end.
func (s *Server) UpdateIssuer(ctx context.Context, msg *controlv1.UpdateIssuerRequest) (*controlv1.UpdateIssuerResponse, error) {
	var spec *modelv1.IssuerSpec
	var fetched *modelv1.FetchedKeys
	prepare := func(snap *store.Snapshot) (x id.ID, err error) {
		i, err := findIssuer(snap, msg.GetRef())
		if err != nil {
			return x, err
		}
		if spec, err = cleanSpec(msg.GetSpec()); err != nil {
			return x, err
		}
		old := i.GetSpec()
		if old.GetName() != spec.GetName() || store.IssuerClientKey(old) != store.IssuerClientKey(spec) {
			return x, rpc.Errorf(errdefs.ErrInvalidArgument, "issuer %s: its name, its URL and its client id cannot change", old.GetName())
		}
		// Other settings can change while the issuer is down.
		if fetched = i.GetFetched(); fetched == nil || len(spec.GetKeys()) > 0 || !slices.EqualFunc(old.GetTrust(), spec.GetTrust(), bytes.Equal) {
			fetched, err = s.firstKeys(ctx, spec)
		}
		return id.Of(i.GetId()), err
	}
	_, err := s.editIssuer(ctx, msg, prepare, func(_ *store.Tx, i *modelv1.Issuer) error {
		if have := i.GetMeta().GetVersion(); have != msg.GetVersion() {
			return request.OutOfSequence("issuer "+spec.GetName(), have, msg.GetVersion())
		}
		i.Spec, i.Fetched = spec, fetched
		return nil
	})
	return &controlv1.UpdateIssuerResponse{}, err
}

// editIssuer applies edit to a copy of the issuer that prepare returns, and writes it if it differs.
func (s *Server) editIssuer(ctx context.Context, msg request.Message, prepare func(*store.Snapshot) (id.ID, error), edit func(*store.Tx, *modelv1.Issuer) error) (request.Answer, error) {
	return request.Change(ctx, s.cfg.DB, msg, prepare, func(tx *store.Tx, x id.ID) error {
		old := tx.Issuer(x)
		if old == nil {
			return lookup.NotFound("issuer", x.String())
		}
		i := proto.CloneOf(old)
		if err := edit(tx, i); err != nil || proto.Equal(old, i) {
			return err
		}
		return tx.PutIssuer(i)
	})
}

// issuerID returns a function that finds an issuer for request.Change.
func issuerID(ref string) func(*store.Snapshot) (id.ID, error) {
	return func(snap *store.Snapshot) (id.ID, error) {
		i, err := findIssuer(snap, ref)
		return id.Of(i.GetId()), err
	}
}

// RemoveIssuer deletes an issuer with its logins.
func (s *Server) RemoveIssuer(ctx context.Context, msg *controlv1.RemoveIssuerRequest) (*controlv1.RemoveIssuerResponse, error) {
	_, err := request.Change(ctx, s.cfg.DB, msg, issuerID(msg.GetRef()), func(tx *store.Tx, x id.ID) error { return tx.Delete(store.KindIssuer, x.Bytes()) })
	return &controlv1.RemoveIssuerResponse{}, err
}
