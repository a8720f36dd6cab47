package dockerapi_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/cli/clitest"
	"github.com/skep-project/skep/cli/dockerapi"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// editCluster changes the stored record of the swarm without the checks of the API.
func editCluster(s *clitest.Swarm, edit func(*modelv1.Cluster)) {
	s.Helper()
	c := proto.CloneOf(s.Snapshot().Cluster())
	edit(c)
	s.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: c}})
}

func settingsOf(s *clitest.Swarm) *modelv1.ClusterSpec { return s.Snapshot().Cluster().GetSpec() }

func joinToken(s *clitest.Swarm, role string) string {
	s.Helper()
	return strings.TrimSpace(s.Ctl("swarm join-token --quiet " + role))
}

func TestOnlyAdminsSeeJoinTokens(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		var got swarm.Swarm
		newClient(s).send("GET", "/swarm", "", &got)
		if got.JoinTokens.Worker != joinToken(s, "worker") || got.JoinTokens.Manager != joinToken(s, "manager") || got.Version.Index == 0 {
			s.Errorf("an admin sees %+v", got)
		}
		s.ForgetCalls()
		got = swarm.Swarm{}
		newClient(s, func(c *dockerapi.Config) { c.Role = modelv1.UserRole_USER_ROLE_OPERATOR }).send("GET", "/swarm", "", &got)
		if got.JoinTokens != (swarm.JoinTokens{}) || got.ID == "" || slices.Contains(s.Calls(), "GetJoinToken") {
			s.Errorf("an operator sees %+v after the calls %v, want no tokens and no attempt to get them", got, s.Calls())
		}
		s.Ctl("swarm update --default-join-tokens off")
		newClient(s).send("GET", "/swarm", "", &got)
		if got.JoinTokens != (swarm.JoinTokens{}) {
			s.Errorf("tokens %+v of a swarm that has none", got.JoinTokens)
		}
	})
}

// TestTheSwarmShowsItsNetworkSettings: "docker info" prints the address pools and the port only if the answer has them.
func TestTheSwarmShowsItsNetworkSettings(t *testing.T) {
	t.Parallel()
	off := modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF
	for _, tt := range []struct {
		settings *modelv1.NetworkSettings
		want     string
	}{
		{nil, "[10.0.0.0/8] 24 51820"},
		{&modelv1.NetworkSettings{Encryption: off}, "[10.0.0.0/8] 24 4789"},
		{&modelv1.NetworkSettings{Encryption: off, DataPathPort: 7789, SubnetLength: 26, AddressPools: []string{"172.20.0.0/16", "172.22.0.0/16"}}, "[172.20.0.0/16 172.22.0.0/16] 26 7789"},
	} {
		inSwarm(t, func(s *clitest.Swarm) {
			editCluster(s, func(c *modelv1.Cluster) { c.Spec.Networks = tt.settings })
			var got system.Info
			newClient(s).send("GET", "/info", "", &got)
			c := got.Swarm.Cluster
			if text := fmt.Sprint(c.DefaultAddrPool, c.SubnetSize, c.DataPathPort); text != tt.want {
				s.Errorf("%v: %s, want %s", tt.settings, text, tt.want)
			}
		})
	}
}

func TestSettingsOfTheSwarmAreUpdated(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		editCluster(s, func(c *modelv1.Cluster) {
			c.Spec = &modelv1.ClusterSpec{Name: "default", Lease: int64(time.Minute), DeadManagerRemoval: int64(time.Hour), DrainDeadline: -1, RootRotation: int64(48 * time.Hour), Labels: map[string]string{"site": "seoul"}}
		})
		c := newClient(s)
		update := func(query string, change func(*swarm.Spec)) int {
			s.Helper()
			var now swarm.Swarm
			c.send("GET", "/swarm", "", &now)
			change(&now.Spec)
			body, err := json.Marshal(now.Spec)
			if err != nil {
				s.Fatal(err)
			}
			return c.send("POST", fmt.Sprintf("/swarm/update?version=%d%s", now.Version.Index, query), string(body), nil).Code
		}
		worker, manager := joinToken(s, "worker"), joinToken(s, "manager")
		s.ForgetCalls()
		if code := update("&rotateWorkerToken=true&rotateManagerToken=false", func(*swarm.Spec) {}); code != 200 || slices.Contains(s.Calls(), "UpdateCluster") {
			s.Errorf("%d after the calls %v, want only a new token", code, s.Calls())
		}
		if joinToken(s, "worker") == worker || joinToken(s, "manager") != manager {
			s.Error("want a new token for workers, and the same one for managers")
		}

		lock := func(spec *swarm.Spec) { spec.EncryptionConfig.AutoLockManagers = true }
		if code := update("&rotateManagerUnlockKey=true", lock); code != 200 || s.Snapshot().Cluster().GetUnlockNumber() == 0 {
			s.Errorf("%d and the unlock key %d, want a new one", code, s.Snapshot().Cluster().GetUnlockNumber())
		}

		history := int64(9)
		code := update("", func(spec *swarm.Spec) { spec.Orchestration.TaskHistoryRetentionLimit = &history })
		if spec := settingsOf(s); code != 200 || spec.GetTaskHistory() != 9 || spec.GetLease() != int64(time.Minute) || spec.GetHeartbeatPeriod() != 0 ||
			spec.GetDeadManagerRemoval() != int64(time.Hour) || spec.GetDrainDeadline() != -1 || spec.GetRootRotation() != int64(48*time.Hour) || spec.GetLabels()["site"] != "seoul" {
			s.Errorf("%d and the settings %v, want only another history", code, spec)
		}
		code = update("", func(spec *swarm.Spec) { spec.Dispatcher.HeartbeatPeriod = 5 * time.Second })
		if spec := settingsOf(s); code != 200 || spec.GetHeartbeatPeriod() != int64(5*time.Second) || spec.GetLease() != int64(25*time.Second) {
			s.Errorf("%d and the settings %v, want a heartbeat of 5 s with its lease", code, spec)
		}

		// The managers change the cluster while they replace a data key. That is no conflict, unlike a change of the settings.
		byManagers := func(spec *swarm.Spec) {
			spec.Labels = map[string]string{"site": "busan"}
			editCluster(s, func(c *modelv1.Cluster) { c.DataKey = &modelv1.DataKey{Active: store.ActiveKey(c) + 1, Settled: true} })
		}
		if code := update("", byManagers); code != 200 || settingsOf(s).GetLabels()["site"] != "busan" {
			s.Errorf("%d and the settings %v after the managers changed the cluster", code, settingsOf(s))
		}
		byUser := func(*swarm.Spec) {
			editCluster(s, func(c *modelv1.Cluster) { c.Spec.Labels = map[string]string{"site": "daegu"} })
		}
		if code := update("", byUser); code != 409 || settingsOf(s).GetLabels()["site"] != "daegu" {
			s.Errorf("%d and the settings %v after another user changed them, want 409", code, settingsOf(s))
		}

		root := store.Signer(s.Snapshot().Cluster().GetRoot())
		if code := update("", func(spec *swarm.Spec) { spec.CAConfig.ForceRotate++ }); code != 200 {
			s.Fatalf("%d for a new root", code)
		}
		s.Await("a new root", func() bool { return store.Signer(s.Snapshot().Cluster().GetRoot()) != root })
	})
}

func TestWrongSettingsOfTheSwarmAreRefused(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		c := newClient(s)
		var now swarm.Swarm
		c.send("GET", "/swarm", "", &now)
		current := fmt.Sprint("version=", now.Version.Index)
		for _, tt := range []struct {
			query, body string
			status      int
			want        string
		}{
			{"version=0", `{}`, 400, "update out of sequence"},
			{"version=6", `{}`, 409, "the change is based on version 6; read them again and repeat the change: update out of sequence"},
			{current, `{"Orchestration":{"TaskHistoryRetentionLimit":0}}`, 400, "task history limit 0: want 1 or more"},
			{current, `{"Raft":{"ElectionTick":20,"HeartbeatTick":1}}`, 501, "swarm update: Raft.ElectionTick: not served"},
			{current, `{"CAConfig":{"SigningCACert":"PEM"}}`, 501, "CAConfig.SigningCACert: not served by this version\nhint: ctl swarm ca"},
		} {
			c.refused(c.send("POST", "/swarm/update?"+tt.query, tt.body, nil), tt.status, tt.want)
		}
		c.refused(c.send("POST", "/swarm/join", "{}", nil), 501, "hint: run ctl swarm init, join, leave or unlock on the node")
	})
}

// updateSwarm sends a body for the current version of the settings.
func (c client) updateSwarm(prefix, query, body string) *httptest.ResponseRecorder {
	c.Helper()
	var now swarm.Swarm
	c.send("GET", "/swarm", "", &now)
	return c.send("POST", fmt.Sprintf("%s/swarm/update?version=%d&%s", prefix, now.Version.Index, query), body, nil)
}

// Docker's library for Python sends only the settings that its caller names.
func TestAnUpdateOfTheSwarmKeepsTheSettingsThatItOmits(t *testing.T) {
	t.Parallel()
	stored := &modelv1.ClusterSpec{Name: "default", Autolock: true, CertExpiry: int64(time.Hour), TaskHistory: 9, Labels: map[string]string{"site": "seoul"}}
	keep := func(*modelv1.ClusterSpec) {}
	for _, tt := range []struct {
		prefix, query, body string
		change              func(*modelv1.ClusterSpec)
	}{
		{"", "rotateManagerUnlockKey=true", `{}`, keep},
		{"", "rotateWorkerToken=true", `{}`, keep},
		{"", "rotateManagerToken=true", `null`, keep},
		{"/v1.24", "", `{"Name":"default"}`, keep},
		{"", "", `{"EncryptionConfig":{},"CAConfig":{"ForceRotate":1}}`, keep},
		{"", "", `{"EncryptionConfig":null}`, keep},
		{"", "", `{"EncryptionConfig":{"AutoLockManagers":null}}`, keep},
		{"", "", `{"encryptionConfig":{"autoLockManagers":false}}`, func(s *modelv1.ClusterSpec) { s.Autolock = false }},
		{"", "", `{"CAConfig":{"NodeCertExpiry":0}}`, func(s *modelv1.ClusterSpec) { s.CertExpiry = 0 }},
		{"", "", `{"Labels":{"zone":"a"}}`, func(s *modelv1.ClusterSpec) { s.Labels = map[string]string{"zone": "a"} }},
		{"", "", `{"Labels":{}}`, func(s *modelv1.ClusterSpec) { s.Labels = nil }},
		{"", "", `{"Labels":null}`, func(s *modelv1.ClusterSpec) { s.Labels = nil }},
	} {
		clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
			want := proto.CloneOf(stored)
			s.Ctl("swarm update --autolock")
			time.Sleep(time.Second) // the managers replace their data keys
			editCluster(s, func(c *modelv1.Cluster) { c.Spec = proto.CloneOf(stored) })
			tt.change(want)
			w := newClient(s).updateSwarm(tt.prefix, tt.query, tt.body)
			if got := settingsOf(s); w.Code != 200 || !proto.Equal(got, want) {
				s.Errorf("%s %s: got %d %s and the settings %v, want %v", tt.query, tt.body, w.Code, w.Body, got, want)
			}
		})
	}
}

func TestARefusedRotationChangesNothing(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		cluster     *modelv1.Cluster
		body, cause string
	}{
		{&modelv1.Cluster{Spec: &modelv1.ClusterSpec{Autolock: true}}, `{"EncryptionConfig":{"AutoLockManagers":false}}`, "needs autolock"},
		{&modelv1.Cluster{Spec: &modelv1.ClusterSpec{}}, `{"Labels":{"a":"b"}}`, "needs autolock"},
		{&modelv1.Cluster{Spec: &modelv1.ClusterSpec{Autolock: true, NoStandingTokens: true}}, `{"Labels":{"a":"b"}}`, "they are disabled"},
		{&modelv1.Cluster{Spec: &modelv1.ClusterSpec{Autolock: true}, Condemnation: &modelv1.Condemnation{}}, `{"Labels":{"a":"b"}}`, "may be compromised"},
	} {
		clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
			editCluster(s, func(c *modelv1.Cluster) { c.Spec, c.Condemnation = tt.cluster.GetSpec(), tt.cluster.GetCondemnation() })
			c := newClient(s)
			c.refused(c.updateSwarm("", "rotateWorkerToken=true&rotateManagerUnlockKey=true", tt.body), 400, tt.cause)
			if slices.ContainsFunc(s.Calls(), func(method string) bool { return !strings.HasPrefix(method, "Get") }) {
				s.Errorf("%v: got the calls %v, want no change", tt.cluster, s.Calls())
			}
		})
	}
}

func TestAnUpdateOfTheSwarmThatFailsHalfwaySaysWhatItHasChanged(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		s.Fail("RotateRoot", rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "a rotation is being aborted"), "wait"))
		c := newClient(s)
		c.refused(c.updateSwarm("", "rotateWorkerToken=true", `{"Labels":{"a":"b"},"CAConfig":{"ForceRotate":1}}`), 400,
			"swarm update has already changed the settings and the worker token, and then failed at the root CA: a rotation is being aborted\nhint: wait")
	})
}

func TestTheUnlockKeyIsEmptyWithoutAutolock(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		c := newClient(s)
		var got swarm.UnlockKeyResponse
		if c.send("GET", "/swarm/unlockkey", "", &got); got.UnlockKey != "" {
			s.Errorf("key %q without autolock", got.UnlockKey)
		}
		s.Ctl("swarm update --autolock")
		if c.send("GET", "/swarm/unlockkey", "", &got); got.UnlockKey == "" {
			s.Error("no key with autolock")
		}
	})
}

func TestALoginIsCheckedByItsRegistry(t *testing.T) {
	t.Parallel()
	clitest.InSwarm(t, clitest.Config{CA: true}, func(s *clitest.Swarm) {
		var asked *modelv1.RegistryAuth
		c := newClient(s, func(c *dockerapi.Config) {
			c.CheckLogin = func(_ context.Context, auth *modelv1.RegistryAuth) error {
				if asked = auth; string(auth.GetPassword()) != "honey" {
					return rpc.Errorf(errdefs.ErrUnauthenticated, "registry %s refuses user %s", auth.GetRegistry(), auth.GetUsername())
				}
				return nil
			}
		})
		for address, want := range map[string]string{"https://index.docker.io/v1/": "docker.io", "": "docker.io", "https://R.test:5000/": "r.test:5000", "r.test": "r.test"} {
			var got registry.AuthResponse
			c.send("POST", "/auth", `{"username":"bee","password":"honey","serveraddress":"`+address+`"}`, &got)
			if got.Status != "Login Succeeded" || asked.GetRegistry() != want || asked.GetUsername() != "bee" {
				s.Errorf("%q: %+v from %s, want %s", address, got, asked.GetRegistry(), want)
			}
		}
		c.refused(c.send("POST", "/auth", `{"username":"bee","password":"waxwax","serveraddress":"r.test"}`, nil), 401, "registry r.test refuses user bee")
		c.refused(c.send("POST", "/auth", `{"username":"bee"}`, nil), 400, "the password is missing")
		var got registry.AuthResponse
		if newClient(s).send("POST", "/auth", `{"username":"bee","password":"x"}`, &got); got.Status == "" || got.Status == "Login Succeeded" {
			s.Errorf("status %q of a login that nobody checked", got.Status)
		}
	})
}

// TestObjectsThatASwarmDoesNotHave checks the lists that Portainer needs, and that "docker inspect" goes on to
// the next type of object.
func TestObjectsThatASwarmDoesNotHave(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		c := newClient(s)
		for _, path := range []string{"/images/json?all=0", "/plugins"} {
			if w := c.send("GET", path, "", nil); w.Code != 200 || w.Body.String() != "[]\n" {
				s.Errorf("%s: %d %q, want an empty list", path, w.Code, w.Body)
			}
		}
		c.refused(c.send("GET", "/images/example.com/web:1/json", "", nil), 404, "No such image: example.com/web:1")
		c.refused(c.send("GET", "/plugins/web/json", "", nil), 404, "No such plugin: web")
		c.refused(c.send("GET", "/images/search", "", nil), 501, "the nodes pull images")
		var usage struct{ Images []string }
		if c.send("GET", "/system/df", "", &usage); usage.Images == nil {
			s.Error("the disk usage has no list of images")
		}
	})
}

func TestAnImageHasItsDigestAndPlatforms(t *testing.T) {
	t.Parallel()
	inSwarm(t, func(s *clitest.Swarm) {
		s.Registry.Push("r.test/web:1", clitest.Image{Digest: someDigest, Platforms: []string{"linux/amd64", "linux/arm/v7"}})
		var got registry.DistributionInspect
		newClient(s).send("GET", "/distribution/r.test/web:1/json", "", &got)
		if string(got.Descriptor.Digest) != someDigest || len(got.Platforms) != 2 || got.Platforms[1].Architecture != "arm" || got.Platforms[1].Variant != "v7" {
			s.Errorf("got %+v", got)
		}
	})
}
