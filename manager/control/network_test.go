package control

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/networkspec"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// newNetworkWorld returns a swarm of one manager that allows networks.
func newNetworkWorld(t *testing.T) *world {
	t.Helper()
	w := newWorld(t, 1)
	if err := w.SetNetworks(&modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF}); err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *world) removeNetwork(ref string) error {
	_, err := w.RemoveNetwork(w.Ctx(), &controlv1.RemoveNetworkRequest{RequestId: newRequestID(), Ref: ref})
	return err
}

// deleteNetwork deletes a network as the leader does.
func (w *world) deleteNetwork(x id.ID) {
	w.Helper()
	w.Do(&logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindNetwork, Key: x.Bytes()}}})
}

// subnets returns the subnets of a network.
func (w *world) subnets(x id.ID) string {
	return strings.Join(w.snapshot().Network(x).GetSubnets(), " ")
}

// refs returns references to networks, given as "name" or "name=alias,alias".
func refs(texts ...string) (out []*controlv1.NetworkRef) {
	for _, text := range texts {
		name, aliases, _ := strings.Cut(text, "=")
		out = append(out, &controlv1.NetworkRef{Ref: name, Aliases: strings.FieldsFunc(aliases, func(r rune) bool { return r == ',' })})
	}
	return out
}

func TestNetworksGetTheSubnetsOfThePoolsInTurn(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	a, b := w.Network("a"), w.Network("b")
	big := w.Network("big", " 10.0.2.9/23 ", "172.16.5.0/28")
	c := w.Network("c")
	if got := w.subnets(a) + ", " + w.subnets(b) + ", " + w.subnets(big) + ", " + w.subnets(c); got != "10.0.0.0/24, 10.0.1.0/24, 10.0.2.0/23 172.16.5.0/28, 10.0.4.0/24" {
		t.Errorf("subnets %s, want the first free ones, and those that the operator chose without host bits", got)
	}
	if err := w.removeNetwork("a"); err != nil {
		t.Fatal(err)
	}
	w.deleteNetwork(a)
	if got := w.subnets(w.Network("d")); got != "10.0.5.0/24" {
		t.Errorf("subnet %s after the first network was deleted, want 10.0.5.0/24, so that a subnet is used again late", got)
	}
}

func TestTheFirstSubnetOfTheDefaultPoolIsFarFromTheHosts(t *testing.T) {
	t.Parallel()
	observe := func(w *world, address string) {
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
			Node: num(1).Bytes(), Description: &modelv1.NodeDescription{Hostname: "dev01", Address: address},
		}}})
	}
	for address, want := range map[string]string{
		"10.0.7.7": "10.16.0.0/24 10.16.1.0/24", "10.15.0.1": "10.16.0.0/24 10.16.1.0/24", "10.128.0.2": "10.0.0.0/24 10.0.1.0/24", "192.168.0.7": "10.0.0.0/24 10.0.1.0/24",
	} {
		w := newNetworkWorld(t)
		observe(w, address)
		if got := w.subnets(w.Network("a")) + " " + w.subnets(w.Network("b")); got != want {
			t.Errorf("with the host %s: got the subnets %s, want %s", address, got, want)
		}
	}
	w := newNetworkWorld(t)
	w.Network("a")
	observe(w, "10.0.7.7")
	if got := w.subnets(w.Network("b")); got != "10.0.1.0/24" {
		t.Errorf("in a swarm that has a network: got the subnet %s, want the next one, 10.0.1.0/24", got)
	}
}

func TestAChosenSubnetContainsNoHost(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	if err := w.SetNetworks(&modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF, AddressPools: []string{"10.0.0.0/8"}}); err != nil {
		t.Fatal(err)
	}
	w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
		Node: num(1).Bytes(), Description: &modelv1.NodeDescription{Hostname: "dev01", Address: "10.0.0.7"},
		Status: &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_READY, ObservedAddress: "10.0.1.7:41000"},
	}}})
	if got := w.subnets(w.Network("a")); got != "10.0.2.0/24" {
		t.Errorf("subnet %s, want 10.0.2.0/24, which does not contain the host 10.0.0.7 with the connection from 10.0.1.7", got)
	}
	resp, err := w.CreateNetwork(w.Ctx(), &controlv1.CreateNetworkRequest{RequestId: newRequestID(), Spec: &modelv1.NetworkSpec{Name: "lan", Subnets: []string{"10.0.0.0/24"}}})
	if err != nil || len(resp.GetWarnings()) != 1 || !strings.Contains(resp.GetWarnings()[0], "contains the address 10.0.0.7 of host dev01") {
		t.Errorf("the subnet of a host: warnings %q, %v; want one that names the host", resp.GetWarnings(), err)
	}
}

func TestAChosenSubnetAvoidsTheRoutesOfHosts(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		routes []string
		want   string
	}{
		{nil, "10.0.0.0/24"},
		{[]string{"10.0.0.0/16", "10.1.0.0/25", "192.168.0.0/16"}, "10.1.1.0/24"},
		{[]string{"10.0.0.0/8", "10.0.0.0/16"}, "10.1.0.0/24"},                // a VPN to all of the pool
		{[]string{"10.0.0.0/8", "10.0.0.0/9", "10.128.0.0/9"}, "10.0.0.0/24"}, // nothing else is free
	} {
		w := newNetworkWorld(t)
		w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{
			Node: num(1).Bytes(), Description: &modelv1.NodeDescription{Hostname: "dev01", Routes: tt.routes},
		}}})
		if got := w.subnets(w.Network("a")); got != tt.want {
			t.Errorf("hosts with the routes %v: subnet %s, want %s", tt.routes, got, tt.want)
		}
		if tt.routes == nil {
			continue
		}
		resp, err := w.CreateNetwork(w.Ctx(), &controlv1.CreateNetworkRequest{RequestId: newRequestID(), Spec: &modelv1.NetworkSpec{Name: "lan", Subnets: []string{"10.0.9.0/24"}}})
		if want := "subnet 10.0.9.0/24 overlaps with " + tt.routes[0] + ", to which host dev01 has a route"; err != nil || len(resp.GetWarnings()) != 1 || !strings.HasPrefix(resp.GetWarnings()[0], want) {
			t.Errorf("a subnet in a route of a host: warnings %q, %v; want %q", resp.GetWarnings(), err, want)
		}
	}
}

func TestARefusedNetworkNamesTheReason(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	w.Network("front", "10.1.0.0/24")
	w.Network("small", "10.2.0.0/28")
	for _, tt := range []struct {
		name    string
		subnets []string
		is      func(error) bool
		want    string
		hint    string
	}{
		{"front", nil, errdefs.IsAlreadyExists, "network front already exists", "another name"},
		{"Host", nil, errdefs.IsInvalidArgument, "network Host: the name is reserved", ""},
		{"ingress", nil, errdefs.IsInvalidArgument, "the name is reserved", ""},
		{"a b", nil, errdefs.IsInvalidArgument, `name "a b": want 1 to 63 letters`, ""},
		{"", nil, errdefs.IsInvalidArgument, `network: name ""`, ""},
		{"x", []string{"10.1.0.0", "::1/64"}, errdefs.IsInvalidArgument, `subnet "10.1.0.0": want an address and a length, such as 10.1.0.0/24; subnet "::1/64": want IPv4 addresses`, ""},
		{"x", []string{"10.3.0.0/16", "10.3.4.0/24"}, errdefs.IsInvalidArgument, "subnets 10.3.0.0/16 and 10.3.4.0/24 overlap", ""},
		{"x", []string{"10.1.0.0/16"}, errdefs.IsAlreadyExists, "network x: subnet 10.1.0.0/16 overlaps with network front (10.1.0.0/24)", "another subnet"},
		{"x", []string{"10.2.0.128/28"}, errdefs.IsAlreadyExists, "subnet 10.2.0.128/28 is in 10.2.0.0/24, of which network small uses a part (10.2.0.0/28)", "another subnet"},
	} {
		_, err := w.TryNetwork(tt.name, tt.subnets...)
		w.WantRefusal(err, tt.is, tt.want, tt.hint)
	}
	for option, want := range map[string]string{"encrypted": "a setting of the swarm", "com.docker.network.driver.mtu": "a setting of the swarm", "driver": "not supported by this version"} {
		_, err := w.CreateNetwork(w.Ctx(), &controlv1.CreateNetworkRequest{RequestId: newRequestID(), Spec: &modelv1.NetworkSpec{Name: "x", Options: map[string]string{option: "1"}}})
		w.WantRefusal(err, errdefs.IsInvalidArgument, want, "")
	}
	if err := w.removeNetwork("front"); err != nil {
		t.Fatal(err)
	}
	_, err := w.TryNetwork("front", "10.1.0.0/24")
	w.WantRefusal(err, errdefs.IsAlreadyExists, "overlaps with network front (10.1.0.0/24), which is being removed", "about a minute")
	w.Network("front") // the name is free
}

// TestANetworkWithIPv6HasOnlyIPv4Subnets matters because the IPv6 addresses follow from the IPv4 ones.
func TestANetworkWithIPv6HasOnlyIPv4Subnets(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	resp, err := w.CreateNetwork(w.Ctx(), &controlv1.CreateNetworkRequest{RequestId: newRequestID(), Spec: &modelv1.NetworkSpec{Name: "dual", Ipv6: true}})
	if err != nil {
		t.Fatal(err)
	}
	if n := w.snapshot().Network(id.Of(resp.GetId())); !n.GetSpec().GetIpv6() || strings.Join(n.GetSubnets(), " ") != "10.0.0.0/24" {
		t.Errorf("network %v, want one with IPv6 and the subnet 10.0.0.0/24", n)
	}
	w.Create(serviceIn("web", "dual"))
	if got := w.View("web").GetNetworks(); len(got) != 1 || !got[0].GetIpv6() {
		t.Errorf("the service has the networks %v, want one with IPv6", got)
	}
	_, err = w.CreateNetwork(w.Ctx(), &controlv1.CreateNetworkRequest{RequestId: newRequestID(), Spec: &modelv1.NetworkSpec{Name: "x", Ipv6: true, Subnets: []string{"fd00::/64"}}})
	w.WantRefusal(err, errdefs.IsInvalidArgument, `network x: subnet "fd00::/64": want IPv4 addresses, from which the IPv6 ones follow: network create --ipv6`, "")
}

func TestTheOptionEncryptedIsAcceptedWhileTheSwarmEncrypts(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	create := func(name, value string) error {
		_, err := w.CreateNetwork(w.Ctx(), &controlv1.CreateNetworkRequest{RequestId: newRequestID(), Spec: &modelv1.NetworkSpec{Name: name, Options: map[string]string{"encrypted": value}}})
		return err
	}
	const refusal = "option encrypted: encryption is a setting of the swarm"
	w.WantRefusal(create("plain", ""), errdefs.IsInvalidArgument, refusal, "")
	if err := w.SetNetworks(nil); err != nil {
		t.Fatal(err)
	}
	for i, value := range []string{"", "true", " True"} {
		if err := create(fmt.Sprint("net", i), value); err != nil {
			t.Errorf("option encrypted=%q: %v, want the network created", value, err)
		}
	}
	w.WantRefusal(create("plain", "false"), errdefs.IsInvalidArgument, refusal, "")
	if err := create("kept", ""); err != nil {
		t.Fatal(err)
	}
	resp, err := w.GetNetwork(w.Ctx(), &controlv1.GetNetworkRequest{Ref: "kept"})
	if got := fmt.Sprint(resp.GetNetwork().GetSpec().GetOptions()); err != nil || got != "map[encrypted:]" {
		t.Errorf("options %s (%v), want the option as it was given", got, err)
	}
}

func TestTheOptionMetadataCanOnlyBeAllow(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	create := func(spec *modelv1.NetworkSpec, value string) (*modelv1.Network, error) {
		spec.Options = map[string]string{"metadata": value}
		resp, err := w.CreateNetwork(w.Ctx(), &controlv1.CreateNetworkRequest{RequestId: newRequestID(), Spec: spec})
		return w.snapshot().Network(id.Of(resp.GetId())), err
	}
	if n, err := create(&modelv1.NetworkSpec{Name: "cloud"}, " Allow\r"); err != nil || n.GetSpec().GetOptions()["metadata"] != "allow" {
		t.Errorf("network %v, %v; want one with metadata=allow", n, err)
	}
	_, err := create(&modelv1.NetworkSpec{Name: "x"}, "deny")
	w.WantRefusal(err, errdefs.IsInvalidArgument, `option "metadata=deny": want metadata=allow`, "")
	_, err = create(&modelv1.NetworkSpec{Name: "x", Internal: true}, "allow")
	w.WantRefusal(err, errdefs.IsInvalidArgument, "internal network", "")
}

func TestTheEncryptionCanChangeWhileNetworksExist(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	off := &modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF}
	w.Network("front")
	for _, s := range []*modelv1.NetworkSettings{off, nil} {
		if err := w.SetNetworks(s); err != nil {
			t.Errorf("encryption %v with networks: %v, want that it changes", s.GetEncryption(), err)
		}
	}
	w.WantRefusal(w.SetNetworks(&modelv1.NetworkSettings{DataPathPort: 1}), errdefs.IsInvalidArgument, "data path port 1", "")
}

func TestNetworksOfASwarmInFIPSModeAreNotEncrypted(t *testing.T) {
	t.Parallel()
	w := newWorldWith(t, 1, true)
	off := &modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF}
	_, err := w.TryNetwork("front")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "network front: the swarm requires FIPS 140-3 mode, in which WireGuard cannot encrypt", "ctl swarm update --data-path-encryption off")
	if err := w.SetNetworks(off); err != nil {
		t.Fatal(err)
	}
	w.Network("front")
	w.WantRefusal(w.SetNetworks(nil), errdefs.IsFailedPrecondition, "and it has network front", "ctl network rm")
	if err := w.removeNetwork("front"); err != nil {
		t.Fatal(err)
	}
	if err := w.SetNetworks(nil); err != nil {
		t.Errorf("encryption without networks: %v, want it turned on", err)
	}
}

func TestKernelSettingsOfNetworksNeedANetwork(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	w.Network("front")
	req := web()
	req.Template.Container.Sysctls = map[string]string{"net.core.somaxconn": "99"}
	_, err := w.CreateService(w.Ctx(), req)
	w.WantRefusal(err, errdefs.IsInvalidArgument, "sysctl net.core.somaxconn", "")
	req.RequestId, req.Networks = newRequestID(), refs("front")
	w.Create(req)

	w.WantRefusal(w.Update("web", func(r *controlv1.UpdateServiceRequest) {
		r.Template, r.NetworksRm = nil, []string{"front"}
	}), errdefs.IsInvalidArgument, "sysctl net.core.somaxconn", "")
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) {
		r.Template.Container.Sysctls, r.NetworksRm = nil, []string{"front"}
	}); err != nil {
		t.Errorf("removal of the setting and of the network: %v", err)
	}
	if err := w.Update("web", func(r *controlv1.UpdateServiceRequest) {
		r.Template.Container.Sysctls, r.NetworksAdd = map[string]string{"net.core.somaxconn": "99"}, refs("front")
	}); err != nil {
		t.Errorf("addition of the setting and of the network: %v", err)
	}
}

func TestErrorsOfTheNetworksOfAService(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	w.Network("front")
	gone := w.Network("gone")
	req := web()
	req.Networks = refs("front")
	w.Create(req)
	if err := w.removeNetwork("gone"); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		refs       []*controlv1.NetworkRef
		is         func(error) bool
		want, hint string
	}{
		{refs("front"), errdefs.IsAlreadyExists, "service web is already attached to network front", "--network-rm front"},
		{refs("host"), errdefs.IsInvalidArgument, "a service in the network of its hosts can have no other network", "--network-rm"},
		{refs("Front"), errdefs.IsNotFound, "network Front not found", "there is a network front"},
		{refs("gone"), errdefs.IsNotFound, "network gone not found", ""},
		{refs(gone.String()), errdefs.IsInvalidArgument, "service web: network gone is being removed", ""},
		{refs("bridge"), errdefs.IsInvalidArgument, "network bridge is not supported by this version", "ctl network create"},
		{refs(""), errdefs.IsInvalidArgument, "a network must be named", ""},
	} {
		err := w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.NetworksAdd = tt.refs })
		w.WantRefusal(err, tt.is, tt.want, tt.hint)
	}
	w.WantRefusal(w.Update("web", func(r *controlv1.UpdateServiceRequest) { r.NetworksRm = []string{"back"} }), errdefs.IsNotFound, "network back not found", "")
	for text, want := range map[string]string{"front=-": `alias "-"`, "front=a b": `alias "a b": want letters`} {
		other := web()
		other.Spec.Name, other.Networks = "other", refs(text)
		_, err := w.CreateService(w.Ctx(), other)
		w.WantRefusal(err, errdefs.IsInvalidArgument, want, "")
	}
	twice := web()
	twice.Spec.Name, twice.Networks = "twice", refs("front", "front")
	_, err := w.CreateService(w.Ctx(), twice)
	w.WantRefusal(err, errdefs.IsInvalidArgument, "service twice: network front: it is listed twice", "")
	unknown := web()
	unknown.Spec.Name, unknown.Template.Networks = "unknown", []*modelv1.NetworkMembership{{Network: num(99).Bytes()}}
	_, err = w.CreateService(w.Ctx(), unknown)
	w.WantRefusal(err, errdefs.IsInvalidArgument, "does not exist", "")
}

// TestPredefinedNetworksAreExplained: "ctl network ls" does not list them, although services can use them.
func TestPredefinedNetworksAreExplained(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	for ref, hint := range map[string]string{"host": "services with --network host use the addresses of their hosts", "Isolated": "with the first service that uses it"} {
		_, err := w.GetNetwork(w.Ctx(), &controlv1.GetNetworkRequest{Ref: ref})
		w.WantRefusal(err, errdefs.IsNotFound, "network "+ref+" not found", hint)
	}
}

func TestARetryOfANetworkRequestGetsTheFirstAnswer(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	create := &controlv1.CreateNetworkRequest{RequestId: newRequestID(), Spec: &modelv1.NetworkSpec{Name: "front"}}
	remove := &controlv1.RemoveNetworkRequest{RequestId: newRequestID(), Ref: "front"}
	for _, call := range []func() (proto.Message, error){
		func() (proto.Message, error) { return w.CreateNetwork(w.Ctx(), create) },
		func() (proto.Message, error) { return w.RemoveNetwork(w.Ctx(), remove) },
	} {
		first, err := call()
		if err != nil {
			t.Fatal(err)
		}
		if again, err := call(); err != nil || !proto.Equal(first, again) {
			t.Errorf("retry: %v, %v; want the first answer %v", again, err, first)
		}
	}
}

func TestListsAreFilteredByNetwork(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	front, back := w.Network("front"), w.Network("back")
	req, other := web(), web()
	req.Networks, other.Spec.Name = refs("front"), "other"
	x, y := w.Create(req), w.Create(other)
	for n, at := range map[byte][]*modelv1.Attachment{
		100: {{Network: front.Bytes(), Address: []byte{10, 0, 0, 5}}, {Network: back.Bytes(), Address: []byte{10, 0, 1, 5}}},
		101: {{Network: front.Bytes(), Address: []byte{10, 0, 0, 6}}},
		102: nil,
	} {
		service := x
		if at == nil {
			service = y
		}
		w.Do(&logv1.Operation{Op: &logv1.Operation_CreateTask{CreateTask: &modelv1.Task{Id: num(n).Bytes(), Service: service.Bytes(), Revision: 1,
			Slot: uint64(n), Node: num(1).Bytes(), Desired: taskstate.Running, Attachments: at}}})
	}
	w.Raft.Advance(time.Second)
	w.Do(&logv1.Operation{Op: &logv1.Operation_Report{Report: &logv1.Report{Task: num(101).Bytes(), Node: num(1).Bytes(), Status: &modelv1.TaskStatus{State: taskstate.Failed}}}})
	for _, tt := range []struct {
		networks        []string
		tasks, services int
	}{
		{nil, 3, 2}, {[]string{"front"}, 1, 1}, {[]string{"back"}, 1, 0}, {[]string{"front", "back"}, 1, 1},
	} {
		tasks, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{Filter: &controlv1.Filter{Networks: tt.networks}, Page: &controlv1.Page{}})
		if err != nil || len(tasks.GetTasks()) != tt.tasks {
			t.Errorf("networks %v: %d tasks, %v; want %d", tt.networks, len(tasks.GetTasks()), err, tt.tasks)
		}
		services, err := w.ListServices(w.Ctx(), &controlv1.ListServicesRequest{Filter: &controlv1.Filter{Networks: tt.networks}})
		if err != nil || len(services.GetServices()) != tt.services {
			t.Errorf("networks %v: %d services, %v; want %d", tt.networks, len(services.GetServices()), err, tt.services)
		}
	}
	if _, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{Filter: &controlv1.Filter{Networks: []string{"none"}}}); !errdefs.IsNotFound(err) {
		t.Errorf("tasks of an unknown network: %v, want not found", err)
	}
	for _, tt := range []struct {
		filter *controlv1.Filter
		want   int
	}{
		{nil, 2}, {&controlv1.Filter{Names: []string{"fr"}}, 1}, {&controlv1.Filter{Ids: []string{back.String()}}, 1}, {&controlv1.Filter{Labels: []string{"a"}}, 0},
	} {
		resp, err := w.ListNetworks(w.Ctx(), &controlv1.ListNetworksRequest{Filter: tt.filter})
		if err != nil || len(resp.GetNetworks()) != tt.want {
			t.Errorf("filter %v: %d networks, %v; want %d", tt.filter, len(resp.GetNetworks()), err, tt.want)
		}
	}
}

func TestTheIsolatedNetworkIsCreatedForItsFirstService(t *testing.T) {
	t.Parallel()
	for pool, want := range map[string]string{"10.0.0.0/8": "10.0.0.0/20", "10.9.0.0/16": "10.9.0.0/20", "10.9.0.0/22": "10.9.0.0/24"} {
		w := newNetworkWorld(t)
		if err := w.SetNetworks(&modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF, AddressPools: []string{pool}}); err != nil {
			t.Fatal(err)
		}
		var used []string
		for name, ref := range map[string]string{"web": "isolated", "api": "Isolated"} {
			req := web()
			req.Spec.Name, req.Networks = name, refs(ref)
			used = append(used, w.usedBy(w.Create(req)))
		}
		x, _ := w.snapshot().Holder(store.ClaimNetworkName, "isolated")
		if got := strings.Join(used, " "); got != "isolated isolated" || w.subnets(x) != want {
			t.Errorf("pool %s: the services are in %s with the subnet %s, want both in isolated with %s", pool, got, w.subnets(x), want)
		}
		if next := w.subnets(w.Network("front")); prefixOf(next).Bits() != networkspec.DefaultSubnetLength {
			t.Errorf("pool %s: the next network has the subnet %s, want an ordinary one", pool, next)
		}
	}
}

func TestANetworkWithIPv6WarnsOfASmallMTU(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		mtu         uint32
		ipv6, warns bool
	}{{1409, true, true}, {1410, true, false}, {0, true, false}, {1409, false, false}} {
		w := newNetworkWorld(t)
		w.mustSet(&modelv1.NetworkSettings{DataPathMtu: tt.mtu})
		resp, err := w.CreateNetwork(w.Ctx(), &controlv1.CreateNetworkRequest{RequestId: newRequestID(), Spec: &modelv1.NetworkSpec{Name: "shop", Ipv6: tt.ipv6}})
		if err != nil || strings.Contains(strings.Join(resp.GetWarnings(), "\n"), "--data-path-mtu 1410") != tt.warns {
			t.Errorf("%+v: warnings %q, %v", tt, resp.GetWarnings(), err)
		}
	}
}
