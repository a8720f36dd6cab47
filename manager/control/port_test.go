package control

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/clusterspec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// ports returns published ports, given as "8080:80", "53:53/udp" or "80" for a port that managers
// choose.
func ports(texts ...string) (all []*modelv1.PublishedPort) {
	number := func(text string) uint32 {
		n, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			panic(err)
		}
		return uint32(n)
	}
	for _, text := range texts {
		text, protocol, _ := strings.Cut(text, "/")
		published, target, found := strings.Cut(text, ":")
		if !found {
			published, target = "0", text
		}
		p := &modelv1.PublishedPort{Published: number(published), Target: number(target)}
		if protocol == "udp" {
			p.Protocol = modelv1.PortProtocol_PORT_PROTOCOL_UDP
		}
		all = append(all, p)
	}
	return all
}

// publishing returns a request that creates a service with ports of every node.
func publishing(name string, published ...string) *controlv1.CreateServiceRequest {
	req := web()
	req.Spec.Name, req.Spec.Ports = name, ports(published...)
	return req
}

// publishingOnHosts returns a request that creates a service with ports of the nodes of its tasks.
func publishingOnHosts(name string, published ...string) *controlv1.CreateServiceRequest {
	req := publishing(name)
	req.Template.HostPorts = ports(published...)
	return req
}

// portClaims returns the keys of the ports that a service has claimed, with "host" in place of its
// id.
func (w *world) portClaims(service id.ID) string {
	var keys []string
	for c := range w.snapshot().ClaimsOwnedBy(service) {
		if c.GetKind() == store.ClaimPort {
			keys = append(keys, strings.Replace(c.GetKey(), service.String(), "host", 1))
		}
	}
	slices.Sort(keys)
	return strings.Join(keys, " ")
}

func (w *world) remove(ref string) {
	w.Helper()
	if _, err := w.RemoveService(w.Ctx(), &controlv1.RemoveServiceRequest{RequestId: newRequestID(), Ref: ref}); err != nil {
		w.Fatal(err)
	}
}

func (w *world) rollBack(ref string) error {
	_, err := w.UpdateService(w.Ctx(), &controlv1.UpdateServiceRequest{RequestId: newRequestID(), Ref: ref, Rollback: true})
	return err
}

func TestAnInvalidPortIsNamedWithTheReason(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutMember{PutMember: &modelv1.Member{RaftId: 1, Node: num(1).Bytes(), Address: "[2001:db8::1]:7000", Voter: true}}})
	startFirst := publishingOnHosts("x", "80:80")
	startFirst.Spec.Mode, startFirst.Spec.Update = &modelv1.ServiceSpec_Global{}, &modelv1.UpdateConfig{Order: modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST}
	both := publishing("x", "80:80")
	both.Template.HostPorts = ports("80:81")
	sctp := publishing("x", "80:80")
	sctp.Spec.Ports[0].Protocol = 3
	for _, tt := range []struct {
		req  *controlv1.CreateServiceRequest
		want string
	}{
		{publishing("x", "65536:80", "80:0", "80:65536"), "service x: port 65536: want 1 to 65535; target port 0: want 1 to 65535; target port 65536: want 1 to 65535"},
		{sctp, "port 80: want the protocol tcp or udp"},
		{publishing("x", udpRange(10000, 2401)...), "2401 published ports: at most 2400; for more, publish none, and use the network of the hosts: --network host"},
		{publishingOnHosts("x", udpRange(10000, 501)...), "501 published ports in mode host: at most 500; for more, publish none"},
		{publishing("x", "80:80", "80:80/udp", "80:81"), "service x: port 80: it is published twice"},
		{both, "service x: port 80: it is published twice, on every node and in mode host; --publish-rm target=81,mode=host removes the second one"},
		{publishing("x", "22:22"), "port 22: operators would lose their SSH access to the nodes"},
		{publishingOnHosts("x", "22:22"), "port 22: operators would lose their SSH access to the nodes"},
		{publishing("x", "7946:80"), "port 7946: the nodes send each other volumes through it"},
		{publishing("x", "2377:80"), "port 2377: the managers of the swarm use it"},
		{publishing("x", "7000:80"), "port 7000: the managers of the swarm use it"},
		{publishing("x", "4789:80/udp"), "port 4789/udp: the nodes send each other the packets of containers through it"},
		{startFirst, "order start-first: the old task of a global service with ports in mode host must stop first"},
	} {
		_, err := w.CreateService(w.Ctx(), tt.req)
		w.WantRefusal(err, errdefs.IsInvalidArgument, tt.want, "")
	}
	w.Create(publishing("x", "22:22/udp", "4789:80", "65535:65535"))
}

func TestAPortOfEveryNodeBelongsToOneService(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	w.Create(publishing("web", "8080:80", "53:53/udp"))
	w.Create(publishingOnHosts("agent", "9100:9100", "9101:9101"))
	w.Create(publishingOnHosts("other", "9101:80")) // on other nodes
	for _, tt := range []struct {
		req  *controlv1.CreateServiceRequest
		want string
	}{
		{publishing("api", "8080:81"), "service api: port 8080 is already published by service web"},
		{publishing("api", "53:53", "53:54/udp"), "service api: port 53/udp is already published by service web"},
		{publishingOnHosts("api", "8080:81"), "service api: port 8080 is already published by service web"},
		{publishing("api", "9100:80"), "service api: port 9100 is already published by service agent in mode host"},
	} {
		_, err := w.CreateService(w.Ctx(), tt.req)
		w.WantRefusal(err, errdefs.IsAlreadyExists, tt.want, "choose another port")
	}
	w.remove("web")
	w.Create(publishing("api", "8080:81")) // does not wait for the tasks of web
}

func TestManagersChooseAPortThatTheServiceKeeps(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	x := w.Create(publishing("web", "80", "80", "80/udp", "8443:443"))
	chosen := w.View("web").GetService().GetSpec().GetPorts()
	for i, p := range chosen[:3] {
		if p.GetPublished() < 30000 || p.GetPublished() > 32767 || i == 1 && p.GetPublished() == chosen[0].GetPublished() {
			t.Errorf("ports %v, want different ones from 30000 to 32767", chosen)
		}
	}
	if claims := strings.Fields(w.portClaims(x)); len(claims) != 4 {
		t.Errorf("claims %v, want one for each port", claims)
	}
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Spec.Ports = ports("443", "80/udp", "80", "80") }); err != nil {
		t.Fatal(err)
	}
	updated := w.View("web").GetService().GetSpec().GetPorts()
	for i, old := range []int{2, 0, 1} {
		if !proto.Equal(updated[i+1], chosen[old]) {
			t.Errorf("port %v after an update that leaves it open, want %v", updated[i+1], chosen[old])
		}
	}
	if p := updated[0].GetPublished(); p < 30000 {
		t.Errorf("port %d, want a new one, because an operator chose the old one", p)
	}
}

func TestManagersChooseAPortOfTheTasksNodesThatTheServiceKeeps(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	x := w.Create(publishingOnHosts("agent", "80", "81", "9000:9000"))
	chosen := w.View("agent").GetTemplate().GetHostPorts()
	for _, p := range chosen[:2] {
		if p.GetPublished() < clusterspec.FirstChosenPort || p.GetPublished() > clusterspec.LastChosenPort || chosen[0].GetPublished() == chosen[1].GetPublished() {
			t.Errorf("ports %v, want different ones from 30000 to 32767", chosen)
		}
	}
	if claims := strings.Fields(w.portClaims(x)); len(claims) != 3 {
		t.Errorf("claims %v, want one for each port", claims)
	}
	if err := w.Update("agent", func(r *controlv1.UpdateServiceRequest) { r.Template.HostPorts = ports("80", "81", "9000:9000") }); err != nil {
		t.Fatal(err)
	}
	if v := w.View("agent"); v.GetService().GetTarget() != 1 || !proto.Equal(v.GetTemplate().GetHostPorts()[0], chosen[0]) {
		t.Errorf("revision %d with the ports %v after an update that leaves them open, want no new one", v.GetService().GetTarget(), v.GetTemplate().GetHostPorts())
	}

	host := publishingOnHosts("host", "9100")
	host.Networks = refs("host")
	w.Create(host)
	if p := w.View("host").GetTemplate().GetHostPorts()[0]; p.GetPublished() != 9100 {
		t.Errorf("a container in the network of its host publishes %v, want its own port", p)
	}
}

// TestAChosenPortIsChosenAgainAfterAConflict gives the first choice to another service.
func TestAChosenPortIsChosenAgainAfterAConflict(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	other, taken := w.Create(web()), ""
	w.Raft.Before = func(data []byte) error {
		w.Raft.Before = nil
		tx := &logv1.Transaction{}
		if err := proto.Unmarshal(data, tx); err != nil {
			return err
		}
		for _, op := range tx.GetUnits()[0].GetOperations() {
			if c := op.GetClaim(); c.GetKind() == store.ClaimPort {
				taken = c.GetKey()
			}
		}
		return w.Raft.Do(&logv1.Operation{Op: &logv1.Operation_Claim{Claim: &modelv1.Claim{Kind: store.ClaimPort, Key: taken, Owner: other.Bytes()}}})
	}
	x := w.Create(publishing("api", "80"))
	if got := w.portClaims(x); taken == "" || got == taken || got != store.PortKey(w.View("api").GetService().GetSpec().GetPorts()[0]) {
		t.Errorf("port %q after a conflict over %q, want another one, which is stored", got, taken)
	}
}

func TestPortClaimsFollowTheService(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	req := publishing("web", "80:80")
	req.Template.HostPorts = ports("9000:9000")
	x := w.Create(req)
	finish := func() {
		svc := proto.CloneOf(w.snapshot().Service(x))
		svc.Current, svc.Update.State = svc.GetTarget(), modelv1.UpdateState_UPDATE_STATE_COMPLETED
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
	}
	publish := func(everyNode, host []string) func() error {
		return func() error {
			return w.Update("web", func(r *controlv1.UpdateServiceRequest) {
				r.Spec.Ports, r.Template.HostPorts = ports(everyNode...), ports(host...)
			})
		}
	}
	for _, tt := range []struct {
		what string
		do   func() error
		want string
	}{
		{"created", func() error { return nil }, "tcp/80 tcp/9000/host"},
		{"other ports", publish([]string{"81:80", "53:53/udp"}, []string{"9001:9000"}), "tcp/81 tcp/9000/host tcp/9001/host udp/53"},
		{"rolled back", func() error { return w.rollBack("web") }, "tcp/81 tcp/9000/host tcp/9001/host udp/53"},
		{"a port of single nodes becomes one of every node", func() error { finish(); return publish([]string{"9000:80"}, nil)() }, "tcp/9000"},
		{"the next update", func() error {
			finish()
			return w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.Force++ })
		}, "tcp/9000"},
		{"no ports", publish(nil, nil), ""},
		{"ports again", publish([]string{"80:80"}, []string{"9000:9000"}), "tcp/80 tcp/9000/host"},
		{"removed", func() error { w.remove("web"); return nil }, ""},
	} {
		if err := tt.do(); err != nil {
			t.Fatalf("%s: %v", tt.what, err)
		}
		if diff := cmp.Diff(tt.want, w.portClaims(x)); diff != "" {
			t.Errorf("%s: claims (-want +got):\n%s", tt.what, diff)
		}
	}
}

func TestAPortOfAPreviousRevisionIsKeptForARollback(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	x := w.Create(publishingOnHosts("web", "9000:9000"))
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Template.HostPorts = nil }); err != nil {
		t.Fatal(err)
	}
	_, err := w.CreateService(w.Ctx(), publishing("api", "9000:80"))
	w.WantRefusal(err, errdefs.IsAlreadyExists, "port 9000 is published by the previous revision of service web, which a rollback restores", "ctl service update --force web")
	svc := proto.CloneOf(w.snapshot().Service(x))
	svc.Current, svc.Previous = svc.GetTarget(), 0 // after a rollback that the reconcile loop started
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
	w.Create(publishing("api", "9000:80"))
	if got := w.portClaims(x); got != "" {
		t.Errorf("web still has the claims %s", got)
	}
}

// TestAnUpdateAfterARollbackNamesThePortInTheWay: a failed update has made a port of the tasks' nodes one of every node. Under
// version 0.3, its rollback restored the first, and kept the second.
func TestAnUpdateAfterARollbackNamesThePortInTheWay(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	x := w.Create(publishingOnHosts("web", "9000:80"))
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Spec.Ports, r.Template.HostPorts = ports("9000:80"), nil }); err != nil {
		t.Fatal(err)
	}
	svc := proto.CloneOf(w.snapshot().Service(x))
	svc.Current, svc.Target, svc.Previous = 1, 1, 0
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
	again := func(r *controlv1.UpdateServiceRequest) { r.Template.Force++ }
	w.WantRefusal(w.Update("web", again), errdefs.IsInvalidArgument, "port 9000: it is published twice, on every node and in mode host; --publish-rm target=80,mode=host removes", "")
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { again(r); r.Template.HostPorts = nil }); err != nil {
		t.Errorf("an update without the port in mode host: %v", err)
	}
}

func TestAPreviousRevisionThatVersion03StoredWithAPortInTheWayCanBeRestored(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	x := w.Create(publishingOnHosts("web", "9000:80"))
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Spec.Ports, r.Template.HostPorts = ports("9000:80"), nil }); err != nil {
		t.Fatal(err)
	}
	svc := proto.CloneOf(w.snapshot().Service(x))
	svc.Current, svc.Previous = svc.GetTarget(), 1
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
	if err := w.rollBack("web"); err != nil || len(w.View("web").GetTemplate().GetHostPorts()) > 0 {
		t.Errorf("got %v and the host ports %v, want a rollback without any", err, w.View("web").GetTemplate().GetHostPorts())
	}
}

func TestAServiceWithPortsIsInTheIsolatedNetwork(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	w.WantRefusal(w.removeNetwork("isolated"), errdefs.IsNotFound, "network isolated not found", "")
	for name, req := range map[string]*controlv1.CreateServiceRequest{"web": publishing("web", "80:80"), "agent": publishingOnHosts("agent", "9100:80")} {
		w.Create(req)
		if got := w.View(name).GetNetworks(); len(got) != 1 || got[0].GetName() != "isolated" {
			t.Errorf("service %s has the networks %v, want isolated", name, got)
		}
	}
	resp, err := w.ListNetworks(w.Ctx(), &controlv1.ListNetworksRequest{})
	if err != nil || len(resp.GetNetworks()) != 1 {
		t.Fatalf("networks %v, %v; want one", resp.GetNetworks(), err)
	}
	if n := resp.GetNetworks()[0]; !n.GetSpec().GetIsolated() || strings.Join(n.GetSubnets(), " ") != "10.0.0.0/20" {
		t.Errorf("network %v, want an isolated one with 4,096 addresses", n)
	}
	_, err = w.TryNetwork("isolated")
	w.WantRefusal(err, errdefs.IsInvalidArgument, "the name is reserved", "")

	front := publishing("api", "81:80")
	w.Network("front")
	front.Networks = refs("front")
	w.Create(front)
	if got := w.View("api").GetNetworks(); len(got) != 1 || got[0].GetName() != "front" {
		t.Errorf("a service that names a network has the networks %v, want front", got)
	}

	w.WantRefusal(w.removeNetwork("isolated"), errdefs.IsFailedPrecondition, "network isolated is in use by services agent, web", "")
	w.remove("web")
	w.remove("agent")
	if err := w.removeNetwork("isolated"); err != nil {
		t.Fatal(err)
	}
	w.Create(publishing("web", "80:80")) // in a new isolated network
}

func TestAServiceInTheNetworkOfItsHostsPublishesNoPortOfEveryNode(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	host := publishing("x", "80:80")
	host.Networks = refs("host")
	_, err := w.CreateService(w.Ctx(), host)
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "service x: port 80 of the containers cannot be published on every node, because they share the network of their host", "mode=host")
	host = publishingOnHosts("x", "8080:80")
	host.Networks = refs("host")
	_, err = w.CreateService(w.Ctx(), host)
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "service x: port 8080 cannot lead to port 80 of the containers", "omit --network host")
	host.Template.HostPorts = ports("80:80")
	w.Create(host) // only a declaration
	if got := w.View("x").GetNetworks(); len(got) != 0 {
		t.Errorf("networks %v, want the network of the host", got)
	}

	w.Create(web())
	publish := func(r *controlv1.UpdateServiceRequest) { r.Spec.Ports = ports("8080:80") }
	w.WantRefusal(w.Update("web", publish), errdefs.IsFailedPrecondition, "cannot be published on every node", "ctl service update --network-add isolated web")
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { publish(r); r.NetworksAdd = refs("isolated") }); err != nil {
		t.Fatal(err)
	}
	w.WantRefusal(w.rollBack("web"), errdefs.IsFailedPrecondition, "cannot be published on every node", "--publish-rm")

	// The reconcile loop rolls a failed update back without asking.
	svc := proto.CloneOf(w.snapshot().Service(id.Of(w.View("web").GetService().GetId())))
	svc.Target, svc.Previous = svc.GetCurrent(), 0
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutService{PutService: svc}})
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Spec.GetReplicated().Replicas = 3 }); err != nil {
		t.Errorf("scaling after the rollback: %v", err)
	}
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.Spec.Ports = nil }); err != nil {
		t.Errorf("removing the port after the rollback: %v", err)
	}
}

func TestTheDataPathPortIsNoPublishedPort(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	w.Create(publishing("web", "7789:80/udp"))
	settings := &modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF, DataPathPort: 7789}
	w.WantRefusal(w.SetNetworks(settings), errdefs.IsFailedPrecondition, "swarm: data path port 7789 is already published by service web",
		"ctl service update --publish-rm 80/udp --publish-add PORT:80/udp web")
	settings.DataPathPort = 7790
	if err := w.SetNetworks(settings); err != nil {
		t.Fatal(err)
	}
	_, err := w.CreateService(w.Ctx(), publishing("api", "7790:80/udp"))
	w.WantRefusal(err, errdefs.IsInvalidArgument, "port 7790/udp: the nodes send each other", "")
}
