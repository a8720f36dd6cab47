package control

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/ca/serviceca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/identityspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	"github.com/skep-project/skep/internal/servicemode"
	"github.com/skep-project/skep/internal/servicespec"
	"github.com/skep-project/skep/internal/teamspec"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/logins"
	"github.com/skep-project/skep/manager/keys/servicekeys"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// RotateServiceCA replaces the keys that sign for services.
func (s *Server) RotateServiceCA(ctx context.Context, msg *controlv1.RotateServiceCARequest) (*controlv1.RotateServiceCAResponse, error) {
	var keys serviceca.Keys
	create := func(snap *store.Snapshot) (x id.ID, err error) {
		keys, err = nextServiceKeys(ctx, snap, msg)
		return x, err
	}
	if _, err := s.change(ctx, msg, create, func(tx *store.Tx, _ id.ID) error { return servicekeys.Rotate(tx, keys, msg.GetNow()) }); err != nil {
		return nil, err
	}
	return &controlv1.RotateServiceCAResponse{SignsFrom: serviceca.NewestRoot(s.snapshot().Cluster().GetServiceCa()).GetSignsFrom()}, nil
}

func nextServiceKeys(ctx context.Context, snap *store.Snapshot, msg *controlv1.RotateServiceCARequest) (keys serviceca.Keys, err error) {
	c, isGiven := snap.Cluster(), len(msg.GetChain())+len(msg.GetKey()) > 0
	switch {
	case !isAdmin(ctx) && (isGiven || msg.GetNow() || msg.GetGenerate()):
		return keys, rpc.Errorf(errdefs.ErrPermissionDenied, "rotate the CA of the services: only an admin may use --now, --generate or --ca-cert")
	case !isGiven && !msg.GetNow() && !msg.GetGenerate() && serviceca.NewestRoot(c.GetServiceCa()).GetGiven():
		return keys, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "rotate the CA of the services: an admin has supplied it"),
			"supply the next one with --ca-cert and --ca-key, or return to a root of the swarm with --generate")
	case !isGiven:
		return serviceca.NewKeys(time.Now())
	}
	if keys, err = serviceca.GivenKeys(msg.GetChain(), sealed.NewSecret(msg.GetKey()), serviceca.NamesOf(c, "web", nil, nil), time.Now()); err != nil {
		return keys, rpc.Errorf(errdefs.ErrInvalidArgument, "CA for services: %v", err)
	}
	return keys, nil
}

// prepareIdentity creates the CA of the services for the first template with an identity.
func (s *Server) prepareIdentity(ctx context.Context, t *modelv1.TaskTemplate) error {
	if t.GetIdentity() == nil {
		return nil
	}
	return s.ensureServiceCA(ctx)
}

// applyCertSettings completes c, which has the settings of a request. If those for the certificates of services have changed, the
// nodes renew them.
func applyCertSettings(snap *store.Snapshot, c *modelv1.Cluster) error {
	old, spec := snap.Cluster().GetSpec().GetServiceCerts(), c.GetSpec()
	if proto.Equal(old, spec.GetServiceCerts()) {
		return nil
	}
	if c.GetServiceCa() != nil {
		expiry, reserve := identityspec.Lifetimes(old, nil)
		c.ServiceCa.Number = serviceca.NewNumber()
		c.ServiceCa.FormerSettingsUntil = max(c.GetServiceCa().GetFormerSettingsUntil(), time.Now().Add(max(expiry, reserve)).UnixNano())
	}
	if err := logins.CheckOwnIssuer(snap, c); err != nil {
		return err
	}
	if domain := identityspec.TrustDomain(snap.Cluster()); domain != identityspec.TrustDomain(c) {
		if names := servicesWithIdentity(snap); len(names) > 0 {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "swarm: the trust domain %s is in the certificates of %s", domain, display.ServiceNames(names)),
				"remove each identity, and wait for the update: ctl service update --identity=false "+names[0])
		}
	}
	return nil
}

func servicesWithIdentity(snap *store.Snapshot) (names []string) {
	for svc := range snap.Services() {
		x := id.Of(svc.GetId())
		hasIdentity := func(revision uint64) bool { return snap.Revision(x, revision).GetTemplate().GetIdentity() != nil }
		uses := hasIdentity(svc.GetTarget())
		for t := range snap.TasksByService(x) {
			uses = uses || !t.Terminal() && hasIdentity(t.Revision)
		}
		if uses && !svc.GetRemoving() {
			names = append(names, svc.GetSpec().GetName())
		}
	}
	return names
}

// namesInCertificates returns nil if the target template t has no identity. If every task gets its own host name, the last DNS
// name is the host name of t, with its placeholders.
func namesInCertificates(snap *store.Snapshot, svc *modelv1.Service, t *modelv1.TaskTemplate) *modelv1.ServiceNames {
	if t.GetIdentity() == nil {
		return nil
	}
	names, host := serviceca.NewNamer(snap, svc, t).Shared(), t.GetContainer().GetHostname()
	if !servicespec.HasPlaceholders(host) {
		host = strings.ToLower(host)
	}
	if host != "" && !slices.Contains(names.GetDnsNames(), host) && display.MissingHostname(snap, svc) == "" {
		names.DnsNames = append(names.DnsNames, host)
	}
	return names
}

// hostnameWarnings returns a warning for each service whose certificates lack a host name because of this change. A new service
// takes its name from the tasks of other services.
func (a *admission) hostnameWarnings() (warnings []string) {
	before, name := a.tx.Base(), a.svc.GetSpec().GetName()
	if fault := display.MissingHostname(a.tx.Snapshot, a.svc); fault != "" && fault != display.MissingHostname(before, a.old) {
		warnings = append(warnings, fmt.Sprintf("service %s: %s", name, fault))
	}
	if a.old != nil {
		return warnings
	}
	hasName := func(snap *store.Snapshot, svc *modelv1.Service) bool {
		for host, err := range display.CertifiedHostnames(snap, svc) {
			if err == nil && strings.EqualFold(host, name) {
				return true
			}
		}
		return false
	}
	for other := range before.ServicesWithCertifiedHostnames() {
		if !other.GetRemoving() && hasName(before, other) && !hasName(a.tx.Snapshot, other) {
			warnings = append(warnings, fmt.Sprintf("service %s: a task of service %s has this host name, and its certificate loses the name at the next renewal; "+
				"to prevent that, remove service %[1]s and choose another name", name, other.GetSpec().GetName()))
		}
	}
	return warnings
}

// identityWarnings returns a warning for a new identity whose program is not told of renewals. A job can end before the first one.
func identityWarnings(snap *store.Snapshot, spec *modelv1.ServiceSpec, old, next *modelv1.ServiceIdentity) []string {
	if next == nil || next.GetSignal() != "" || next.GetCommand() != "" || next.GetExpiry() != 0 || proto.Equal(old, next) || servicemode.IsJob(spec) {
		return nil
	}
	expiry, _ := identityspec.Lifetimes(snap.Cluster().GetSpec().GetServiceCerts(), next)
	return []string{fmt.Sprintf("service %s: each certificate ends after %s, so its program must read the files in %s again or use the socket there; "+
		"--identity-opt signal=HUP or --identity-cmd reports each renewal to it", spec.GetName(), display.Duration(expiry), identityspec.Dir)}
}

// loginWarnings returns a warning if the tasks of a service ask for a login, but cannot reach the managers. Otherwise a
// scheduled job would show that only at its first run.
func (a *admission) loginWarnings(t *modelv1.TaskTemplate) []string {
	leadsOutside := func(m *modelv1.NetworkMembership) bool {
		return !a.tx.Network(id.Of(m.GetNetwork())).GetSpec().GetInternal()
	}
	prefix := "service " + a.name + `: "ctl login" cannot reach the managers, because `
	switch {
	case !t.GetIdentity().GetLogin() || len(t.GetNetworks()) == 0:
	case !slices.ContainsFunc(t.GetNetworks(), leadsOutside):
		return []string{prefix + "all networks of the service are internal; add another network"}
	case a.team != nil && len(teamspec.AllowedPorts(a.team.GetSpec(), teamspec.AllowNodePort)) == 0:
		return []string{prefix + "its team may not connect to the nodes; an admin allows that with: ctl team update --allow node-port=2377 " + a.team.GetSpec().GetName()}
	}
	return nil
}
