package backup

import (
	"bytes"
	"crypto"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxProblems limits the problems that Check returns. One more line contains the number of
// the others.
const maxProblems = 50

// Check returns the problems of the state, each as a sentence without a full stop. It
// returns none if a cluster can start from the state. It checks that the objects are
// consistent, and that the CA is valid at the time now.
func (im *Image) Check(now time.Time) []string {
	c := &checker{snap: im.Store.Snapshot(), now: now}
	c.authority()
	c.nodes()
	c.members()
	c.services()
	c.revisions()
	c.tasks()
	c.networks()
	c.files()
	c.teams()
	c.issuers()
	c.deployments()
	c.claims()
	if c.omitted > 0 {
		c.problems = append(c.problems, fmt.Sprintf("%d more problems", c.omitted))
	}
	return c.problems
}

// checker collects problems.
type checker struct {
	snap     *store.Snapshot
	now      time.Time
	problems []string
	omitted  int
}

// require adds a problem unless ok.
func (c *checker) require(ok bool, format string, args ...any) {
	switch {
	case ok:
	case len(c.problems) < maxProblems:
		c.problems = append(c.problems, fmt.Sprintf(format, args...))
	default:
		c.omitted++
	}
}

// checkVersions checks that the versions of an object are not later than the index of the state.
func (c *checker) checkVersions(what string, m *modelv1.Meta) {
	last := c.snap.Index()
	c.require(m.GetVersion() > 0 && m.GetVersion() <= last && m.GetCreatedIndex() <= m.GetVersion(),
		"%s was created by entry %d and written by entry %d, but the state ends at entry %d", what, m.GetCreatedIndex(), m.GetVersion(), last)
}

// authority checks the root certificates and the signing key.
func (c *checker) authority() {
	cluster := c.snap.Cluster()
	c.checkVersions("the cluster", cluster.GetMeta())
	ders := cluster.GetRoot().GetCertificates()
	if _, err := ca.ParseBundle(ders); err != nil {
		c.require(false, "%v", err)
		return
	}
	root, err := x509.ParseCertificate(ders[0])
	if err != nil {
		c.require(false, "the root certificate: %v", err)
		return
	}
	c.require(ca.CheckValidity(root, c.now) == nil, "the root is valid from %s to %s, but the local time is %s",
		root.NotBefore.UTC().Format(time.RFC3339), root.NotAfter.UTC().Format(time.RFC3339), c.now.UTC().Format(time.RFC3339))
	c.require(cluster.GetRoot().GetGiven() || strings.Join(root.Subject.Organization, "") == id.Of(cluster.GetId()).String(), "the root belongs to another cluster, %s", root.Subject)
	if len(cluster.GetRoot().GetExternal()) > 0 {
		c.require(len(cluster.GetRoot().GetKey()) == 0, "the state contains the root's key, although an external CA holds it")
		return
	}
	c.require(signs(cluster.GetRoot().GetKey(), root), "the root's key does not match its certificate")
}

// signs reports whether key (PKCS#8) belongs to the certificate.
func signs(key []byte, cert *x509.Certificate) bool {
	parsed, err := x509.ParsePKCS8PrivateKey(key)
	if err != nil {
		return false
	}
	signer, ok := parsed.(crypto.Signer)
	if !ok {
		return false
	}
	public, ok := signer.Public().(interface{ Equal(crypto.PublicKey) bool })
	return ok && public.Equal(cert.PublicKey)
}

func (c *checker) nodes() {
	for n := range c.snap.Nodes() {
		x := id.Of(n.GetId())
		c.require(!x.IsZero(), "a node has no id")
		c.checkVersions("node "+x.Short(), n.GetMeta())
		c.require(n.GetRole() != 0 && n.GetSpec().GetRole() != 0, "node %s has no role", x.Short())
		if n.GetCurrent() != nil || n.GetMembership() == modelv1.Membership_MEMBERSHIP_ACCEPTED && len(n.GetTokenHash()) == 0 {
			c.certificate(x, n.GetCurrent()) // a node that waits for approval, or was just accepted, has no certificate yet
		}
		if name := n.GetSpec().GetName(); name != "" {
			c.checkClaim(store.ClaimNodeName, name, x)
		}
	}
}

// certificate checks that one of the roots signed a node's certificate.
func (c *checker) certificate(node id.ID, cert *modelv1.Certificate) {
	c.require(cert.GetGeneration() > 0 && len(cert.GetKeySha256()) == len(ca.Digest{}), "node %s has no certificate", node.Short())
	if c.snap.Cluster().GetRoot().GetTrust() > 0 {
		return // a rotation may have left the node behind
	}
	for _, der := range c.snap.Cluster().GetRoot().GetCertificates() {
		if digest := ca.RootDigest(der); bytes.Equal(digest[:], cert.GetIssuer()) {
			return
		}
	}
	c.require(false, "the certificate of node %s was not signed by any of the roots", node.Short())
}

func (c *checker) members() {
	managers := 0
	for m := range c.snap.Members() {
		managers++
		x := id.Of(m.GetNode())
		c.checkVersions(fmt.Sprintf("member %x", m.GetRaftId()), m.GetMeta())
		c.require(c.snap.Node(x) != nil, "manager %x is on node %s, which does not exist", m.GetRaftId(), x.Short())
		c.require(m.GetAddress() != "", "manager %x has no address", m.GetRaftId())
	}
	c.require(managers > 0, "there is no manager")
}

func (c *checker) services() {
	for svc := range c.snap.Services() {
		x, name := id.Of(svc.GetId()), svc.GetSpec().GetName()
		c.require(!x.IsZero() && name != "", "service %s has no name", x.Short())
		c.checkVersions("service "+name, svc.GetMeta())
		c.require(svc.GetSpec().GetMode() != nil, "service %s is neither replicated nor global", name)
		for _, number := range []uint64{svc.GetCurrent(), svc.GetPrevious(), svc.GetTarget(), svc.GetPreviousRelease()} {
			c.require(number == 0 || c.snap.Revision(x, number) != nil, "service %s refers to its revision %d, which does not exist", name, number)
		}
		c.require(svc.GetCurrent() > 0 || svc.GetTarget() > 0, "service %s has no revision", name)
		if !svc.GetRemoving() { // another service may already use the name
			c.checkClaim(store.ClaimServiceName, name, x)
			for _, p := range svc.GetSpec().GetPorts() {
				holder, ok := c.snap.Holder(store.ClaimPort, store.PortKey(p))
				c.require(ok && holder == x, "service %s has no claim on its port %s", name, store.PortKey(p))
			}
		}
	}
}

func (c *checker) revisions() {
	for r := range c.snap.AllRevisions() {
		x := id.Of(r.GetService())
		svc := c.snap.Service(x)
		c.checkVersions(fmt.Sprintf("revision %d of service %s", r.GetNumber(), x.Short()), r.GetMeta())
		c.require(svc != nil, "revision %d belongs to service %s, which does not exist", r.GetNumber(), x.Short())
		c.require(svc == nil || r.GetNumber() <= svc.GetLastRevision(), "service %s has a revision %d, but its last revision is %d",
			svc.GetSpec().GetName(), r.GetNumber(), svc.GetLastRevision())
		c.require(r.GetTemplate().GetContainer() != nil, "revision %d of service %s has no container", r.GetNumber(), x.Short())
	}
}

func (c *checker) tasks() {
	last := c.snap.Index()
	for t := range c.snap.Tasks() {
		c.require(c.snap.Service(t.Service) != nil, "task %s belongs to service %s, which does not exist", t.ID.Short(), t.Service.Short())
		c.require(t.Terminal() || c.snap.Revision(t.Service, t.Revision) != nil, "task %s runs revision %d of service %s, which does not exist",
			t.ID.Short(), t.Revision, t.Service.Short())
		// The node of the task may have been removed, so do not check it.
		c.require(t.CreatedIndex > 0 && t.CreatedIndex <= last && t.DecidedIndex <= last,
			"task %s was created by entry %d and changed by entry %d, but the state ends at entry %d", t.ID.Short(), t.CreatedIndex, t.DecidedIndex, last)
	}
}

func (c *checker) networks() {
	for n := range c.snap.Networks() {
		x, name := id.Of(n.GetId()), n.GetSpec().GetName()
		c.require(!x.IsZero() && name != "", "network %s has no name", x.Short())
		c.checkVersions("network "+name, n.GetMeta())
		c.require(len(n.GetSubnets()) > 0, "network %s has no subnet", name)
		if !n.GetRemoving() { // another network may already use the name
			c.checkClaim(store.ClaimNetworkName, name, x)
		}
	}
}

// fileClaims has the kinds of the claims on names of secrets and configs.
var fileClaims = map[modelv1.FileKind]string{
	modelv1.FileKind_FILE_KIND_SECRET: store.ClaimSecretName,
	modelv1.FileKind_FILE_KIND_CONFIG: store.ClaimConfigName,
}

// files checks the secrets and configs. The problems do not contain their data.
func (c *checker) files() {
	for _, kind := range []modelv1.FileKind{modelv1.FileKind_FILE_KIND_SECRET, modelv1.FileKind_FILE_KIND_CONFIG} {
		for f := range c.snap.Files(kind) {
			x, name := id.Of(f.GetId()), f.GetSpec().GetName()
			c.require(!x.IsZero() && name != "", "secret or config %s has no name", x.Short())
			c.checkVersions("secret or config "+name, f.GetMeta())
			c.require(len(f.GetData()) > 0, "secret or config %s has no data", name)
			switch {
			case f.GetRemoving(): // another one may already use the name
			case len(f.GetReplaces()) > 0:
				c.checkClaim(store.ClaimRotation, id.Of(f.GetReplaces()).String(), x)
			default:
				c.checkClaim(fileClaims[kind], name, x)
			}
		}
	}
}

// teams checks that each team has the claims by which its rules apply to its objects.
func (c *checker) teams() {
	for t := range c.snap.Teams() {
		c.checkVersions("team "+t.GetSpec().GetName(), t.GetMeta())
		for _, stack := range t.GetSpec().GetStacks() {
			c.checkClaim(store.ClaimTeamStack, stack, id.Of(t.GetId()))
		}
	}
}

// issuers checks the claims of the issuers, and that no login has outlived one of its rules.
func (c *checker) issuers() {
	for i := range c.snap.Issuers() {
		c.checkVersions("issuer "+i.GetSpec().GetName(), i.GetMeta())
		c.checkClaim(store.ClaimIssuerName, i.GetSpec().GetName(), id.Of(i.GetId()))
	}
	for u := range c.snap.Logins() {
		c.require(c.snap.HasRules(u.GetLogin()), "user %s has logged in by a rule that does not exist", u.GetName())
	}
}

// deployments checks the order of each stack's history. The problems do not contain settings or credentials.
func (c *checker) deployments() {
	var previous *modelv1.Deployment
	running := map[string]bool{}
	for d := range c.snap.Deployments() {
		stack, number := d.GetStack(), d.GetNumber()
		c.require(stack != "" && number > 0, "deployment %s has no stack or no number", id.Of(d.GetId()).Short())
		c.checkVersions(fmt.Sprintf("deployment %d of stack %s", number, stack), d.GetMeta())
		c.require(previous.GetStack() != stack || previous.GetNumber() != number, "stack %s has two deployments with the number %d", stack, number)
		if d.GetState() == modelv1.DeploymentState_DEPLOYMENT_STATE_RUNNING {
			c.require(!running[stack], "stack %s has two running deployments", stack)
			running[stack] = true
		}
		previous = d
	}
}

// overlaps reports whether a subnet of n overlaps with a range of addresses.
func overlaps(n *modelv1.Network, text string) bool {
	block, err := netip.ParsePrefix(text)
	return err == nil && slices.ContainsFunc(n.GetSubnets(), func(subnet string) bool {
		p, err := netip.ParsePrefix(subnet)
		return err == nil && p.Overlaps(block)
	})
}

// claims checks that the owner of each claim exists and has the claimed value.
func (c *checker) claims() {
	for cl := range c.snap.Claims() {
		owner := id.Of(cl.GetOwner())
		switch cl.GetKind() {
		case store.ClaimServiceName:
			svc := c.snap.Service(owner)
			c.require(svc != nil && svc.GetSpec().GetName() == cl.GetKey(), "the name %q belongs to service %s, which does not exist or has another name", cl.GetKey(), owner.Short())
		case store.ClaimNodeName:
			n := c.snap.Node(owner)
			c.require(n != nil && n.GetSpec().GetName() == cl.GetKey(), "the name %q belongs to node %s, which does not exist or has another name", cl.GetKey(), owner.Short())
		case store.ClaimUserName:
			u := c.snap.User(owner)
			c.require(u != nil && u.GetName() == cl.GetKey(), "the name %q belongs to user %s, who does not exist or has another name", cl.GetKey(), owner.Short())
		case store.ClaimEnrolmentKey:
			n := c.snap.Node(owner)
			c.require(n != nil && hex.EncodeToString(n.GetEnrolmentKey()) == cl.GetKey(), "an enrollment key belongs to node %s, which does not exist or has another key", owner.Short())
		case store.ClaimNetworkName:
			n := c.snap.Network(owner)
			c.require(n != nil && n.GetSpec().GetName() == cl.GetKey(), "the name %q belongs to network %s, which does not exist or has another name", cl.GetKey(), owner.Short())
		case store.ClaimSubnet:
			c.require(overlaps(c.snap.Network(owner), cl.GetKey()), "the subnet %s belongs to network %s, which does not exist or has other subnets", cl.GetKey(), owner.Short())
		case store.ClaimSecretName, store.ClaimConfigName:
			f := c.snap.File(owner)
			c.require(f != nil && f.GetSpec().GetName() == cl.GetKey() && fileClaims[f.GetKind()] == cl.GetKind(),
				"the %s %q belongs to %s, which does not exist or has another name", strings.ReplaceAll(cl.GetKind(), "-", " "), cl.GetKey(), owner.Short())
		case store.ClaimRotation:
			next := c.snap.File(owner)
			c.require(next != nil && id.Of(next.GetReplaces()).String() == cl.GetKey(), "secret or config %s is replaced by %s, which does not exist or replaces another one", cl.GetKey(), owner.Short())
		case store.InUse(store.KindNetwork), store.InUse(store.KindSecret), store.InUse(store.KindConfig):
			used, _, _ := strings.Cut(cl.GetKey(), "/")
			x, err := id.Parse(used)
			exists := c.snap.File(x) != nil
			if cl.GetKind() == store.InUse(store.KindNetwork) {
				exists = c.snap.Network(x) != nil
			}
			if d := c.snap.Deployment(owner); d != nil && cl.GetKind() == store.InUse(store.KindConfig) {
				c.require(err == nil && exists, "deployment %d of stack %s keeps config %s, which does not exist", d.GetNumber(), d.GetStack(), used)
				continue
			}
			c.require(err == nil && exists && c.snap.Service(owner) != nil, "service %s uses %s %s, and one of them does not exist",
				owner.Short(), strings.TrimSuffix(cl.GetKind(), "-in-use"), used)
		case store.ClaimTeamStack, store.ClaimTeamUse: // the name of a team is one of its stacks
			c.require(slices.Contains(c.snap.Team(owner).GetSpec().GetStacks(), cl.GetKey()), "the stack %q belongs to team %s, which does not exist or has other stacks", cl.GetKey(), owner.Short())
		case store.ClaimIssuerName, store.ClaimIssuerClient:
			c.require(c.snap.Issuer(owner) != nil, "%q belongs to issuer %s, which does not exist", cl.GetKey(), owner.Short())
		case store.ClaimAdmissionRules, store.ClaimUnpinned: // only the version matters
		case store.ClaimUsedToken: // it outlives its owner
		case store.ClaimPort:
			c.require(c.publishes(owner, cl.GetKey()), "the port %s belongs to service %s, which does not exist or does not publish it", cl.GetKey(), owner.Short())
		default:
			c.require(c.snap.Service(owner) != nil || c.snap.Node(owner) != nil, "claim %s %q belongs to %s, which does not exist",
				cl.GetKind(), cl.GetKey(), owner.Short())
		}
	}
}

// publishes reports whether a service can have the claim on a port.
func (c *checker) publishes(service id.ID, key string) bool {
	svc := c.snap.Service(service)
	if strings.HasSuffix(key, "/"+service.String()) { // a host port of a revision, which may have been deleted since
		return svc != nil
	}
	return slices.ContainsFunc(svc.GetSpec().GetPorts(), func(p *modelv1.PublishedPort) bool { return store.PortKey(p) == key })
}

// checkClaim checks that owner holds the claim on its name.
func (c *checker) checkClaim(kind, key string, owner id.ID) {
	holder, ok := c.snap.Holder(kind, key)
	c.require(ok && holder == owner, "%s has no claim on its name %q", owner.Short(), key)
}
