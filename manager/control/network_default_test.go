package control

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// These are network settings without encryption, whose default is the network of the hosts or the
// isolated one.
func onHosts() *modelv1.NetworkSettings {
	return &modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF}
}

func isolated() *modelv1.NetworkSettings {
	s := onHosts()
	s.DefaultNetwork = modelv1.DefaultNetwork_DEFAULT_NETWORK_ISOLATED
	return s
}

// newIsolatedWorld returns a swarm whose new services get the isolated network.
func newIsolatedWorld(t *testing.T) *world {
	t.Helper()
	w := newNetworkWorld(t)
	w.mustSet(isolated())
	return w
}

func (w *world) mustSet(s *modelv1.NetworkSettings) {
	w.Helper()
	if err := w.SetNetworks(s); err != nil {
		w.Fatal(err)
	}
}

// networksOf returns the names of the networks in the template of a service.
func (w *world) networksOf(service string) string {
	w.Helper()
	var names []string
	for _, m := range w.View(service).GetTemplate().GetNetworks() {
		names = append(names, w.snapshot().Network(id.Of(m.GetNetwork())).GetSpec().GetName())
	}
	return strings.Join(names, " ")
}

func (w *world) wantNetworks(service, want string) {
	w.Helper()
	if got := w.networksOf(service); got != want {
		w.Errorf("service %s has the networks %q, want %q", service, got, want)
	}
}

// serviceIn returns a request for a service with the given name and networks.
func serviceIn(name string, networks ...string) *controlv1.CreateServiceRequest {
	req := web()
	req.Spec.Name, req.Networks = name, refs(networks...)
	return req
}

func TestOnlyANewServiceWithoutNetworksGetsTheDefault(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	w.Network("shop")
	w.Create(serviceIn("old"))
	w.mustSet(isolated())
	w.Create(serviceIn("new"))
	everywhere := serviceIn("everywhere")
	everywhere.Spec.Mode = &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}
	w.Create(everywhere)
	once := serviceIn("once")
	once.Spec.Restart = &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_NONE}
	w.Create(once)
	w.Create(serviceIn("raw", "Host"))
	w.Create(serviceIn("api", "shop"))
	w.mustSet(onHosts())
	w.Create(serviceIn("last"))
	for service, want := range map[string]string{"old": "", "new": "isolated", "everywhere": "isolated", "once": "isolated", "raw": "", "api": "shop", "last": ""} {
		w.wantNetworks(service, want)
	}
}

func TestAnUpdateWithoutNetworksKeepsThem(t *testing.T) {
	t.Parallel()
	w := newNetworkWorld(t)
	w.Network("shop")
	w.Create(serviceIn("old"))
	w.mustSet(isolated())
	w.Create(serviceIn("new"))
	w.Create(serviceIn("api", "shop"))
	for service, want := range map[string]string{"old": "", "new": "isolated", "api": "shop"} {
		template := &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine:9"}}
		if err := w.Update(service, func(r *controlv1.UpdateServiceRequest) { r.Template = template }); err != nil {
			t.Fatal(err)
		}
		if got := w.View(service).GetTemplate().GetContainer().GetImage(); !strings.HasSuffix(got, "alpine:9") {
			t.Errorf("service %s has the image %s, want the new one", service, got)
		}
		w.wantNetworks(service, want)
	}
}

func TestAServiceThatLosesItsLastNetworkGetsTheDefault(t *testing.T) {
	t.Parallel()
	w := newIsolatedWorld(t)
	w.Network("shop")
	w.Create(serviceIn("web", "shop"))
	change := func(remove, add string) error {
		return w.Update("web", func(r *controlv1.UpdateServiceRequest) {
			r.NetworksRm, r.NetworksAdd = strings.Fields(remove), refs(strings.Fields(add)...)
		})
	}
	for _, tt := range []struct{ remove, add, want string }{
		{"shop", "", "isolated"},
		{"", "shop", "isolated shop"},
		{"shop", "", "isolated"},
		{"isolated", "host", ""},
		{"", "shop", "shop"},
		{"shop", "host", ""},
		{"host", "isolated", "isolated"},
	} {
		if err := change(tt.remove, tt.add); err != nil {
			t.Fatalf("remove %q, add %q: %v", tt.remove, tt.add, err)
		}
		w.wantNetworks("web", tt.want)
	}
	w.WantRefusal(change("isolated", ""), errdefs.IsFailedPrecondition, "service web: it has no other network than isolated, the default of the swarm", "--network-add host")

	w.mustSet(onHosts())
	if err := change("isolated", ""); err != nil {
		t.Fatal(err)
	}
	w.wantNetworks("web", "")
}

func TestTheDefaultIsTheHostsNetworkUntilTheSwarmSetsAnother(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Create(serviceIn("old"))
	w.mustSet(isolated())
	w.Create(serviceIn("new"))
	w.wantNetworks("old", "")
	w.wantNetworks("new", "isolated")

	w.WantRefusal(w.SetNetworks(&modelv1.NetworkSettings{DefaultNetwork: 9}), errdefs.IsInvalidArgument, "default network: want isolated or host", "")
}

func TestAServiceThatCannotGetTheDefaultNamesTheWayRoundIt(t *testing.T) {
	t.Parallel()
	w := newWorldWith(t, 1, true)
	w.mustSet(&modelv1.NetworkSettings{DefaultNetwork: modelv1.DefaultNetwork_DEFAULT_NETWORK_ISOLATED})
	_, err := w.CreateService(w.Ctx(), serviceIn("web"))
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "the swarm requires FIPS 140-3 mode, in which WireGuard cannot encrypt", "--data-path-encryption off")
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "", "--network host")
	w.Create(serviceIn("web", "host"))

	_, err = w.CreateService(w.Ctx(), publishing("api", "80:80"))
	w.WantRefusal(err, errdefs.IsFailedPrecondition, "FIPS 140-3 mode", "--data-path-encryption off")
	if hint := rpc.HintOf(err); strings.Contains(hint, "--network host") {
		t.Errorf("hint %q for a service that publishes a port, which is impossible in the network of its hosts", hint)
	}
}

func TestAWarningNamesWhyNoNodeCanConnectContainers(t *testing.T) {
	t.Parallel()
	const noNft = "the program nft is missing: install the package nftables"
	key := make([]byte, 32)
	able := &modelv1.NodeDescription{FeatureLevel: featurelevel.Floor, WireguardKey: key}
	unencrypted := &modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF}
	for _, tt := range []struct {
		what          string
		settings      *modelv1.NetworkSettings
		first, second *modelv1.NodeDescription
		want          string
	}{
		{"both nodes can", nil, able, able, ""},
		{"one node can", nil, &modelv1.NodeDescription{FeatureLevel: featurelevel.Floor, NetworkFault: noNft}, able, ""},
		{"no nft", nil, &modelv1.NodeDescription{FeatureLevel: featurelevel.Floor, WireguardKey: key, NetworkFault: noNft}, &modelv1.NodeDescription{}, "dev01: " + noNft},
		{"no encryption", nil, &modelv1.NodeDescription{FeatureLevel: featurelevel.Floor}, &modelv1.NodeDescription{}, "dev01: it cannot encrypt their packets"},
		{"no encryption needed", unencrypted, &modelv1.NodeDescription{FeatureLevel: featurelevel.Floor}, &modelv1.NodeDescription{}, ""},
	} {
		w := newWorld(t, 2)
		w.mustSet(tt.settings)
		for n, d := range map[byte]*modelv1.NodeDescription{1: tt.first, 2: tt.second} {
			d = proto.CloneOf(d)
			d.Os, d.Hostname = "linux", map[byte]string{1: "dev01", 2: "dev02"}[n]
			w.Do(&logv1.Operation{Op: &logv1.Operation_NodeObservation{NodeObservation: &logv1.NodeObservation{Node: num(n).Bytes(), Description: d}}})
		}
		resp, err := w.CreateService(w.Ctx(), serviceIn("web", "isolated"))
		got := strings.Join(resp.GetWarnings(), "\n")
		if err != nil || (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) || tt.want != "" && !strings.Contains(got, "--network host") {
			t.Errorf("%s: warnings %q, %v; want %q and the way round it", tt.what, got, err, tt.want)
		}
		if resp, err := w.CreateService(w.Ctx(), serviceIn("raw", "host")); err != nil || len(resp.GetWarnings()) > 0 {
			t.Errorf("%s: in the network of the hosts: warnings %q, %v; want none", tt.what, resp.GetWarnings(), err)
		}
	}
}

func TestAWarningNamesTheNetworkThatPortsNeed(t *testing.T) {
	t.Parallel()
	for want, settings := range map[string]*modelv1.NetworkSettings{"because it publishes ports": onHosts(), "": isolated()} {
		w := newNetworkWorld(t)
		w.mustSet(settings)
		resp, err := w.CreateService(w.Ctx(), publishing("web", "80:80"))
		if got := strings.Join(resp.GetWarnings(), "\n"); err != nil || (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("default %v: warnings %q, %v; want %q", settings.GetDefaultNetwork(), got, err, want)
		}
	}
}
