package csi_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	csiv1 "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/containerd/errdefs"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/skep-project/skep/agent/csi"
	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/volumespec"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAPluginWithAWrongAnswerHasAFaultAndGetsNoVolume(t *testing.T) {
	t.Parallel()
	for want, c := range map[string]struct {
		method   string
		response any
	}{
		`has the name "other"`: {"GetPluginInfo", &csiv1.GetPluginInfoResponse{Name: "other"}},
		"not ready":            {"Probe", &csiv1.ProbeResponse{Ready: wrapperspb.Bool(false)}},
		"has 0 bytes":          {"NodeGetInfo", &csiv1.NodeGetInfoResponse{}},
		"has 257 bytes":        {"NodeGetInfo", &csiv1.NodeGetInfoResponse{NodeId: strings.Repeat("x", 257)}},
		"ResourceExhausted":    {"NodeGetInfo", &csiv1.NodeGetInfoResponse{NodeId: strings.Repeat("x", 1<<20)}},
		"want a topology": {"NodeGetInfo", &csiv1.NodeGetInfoResponse{
			NodeId: "x", AccessibleTopology: &csiv1.Topology{Segments: map[string]string{"zone": strings.Repeat("x", 257)}},
		}},
	} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.on(c.method, returns(c.response))
			f.restartPlugin()
			if got := volumespec.NodePlugin(f.description(), driver); !strings.Contains(got.GetFault(), want) || got.GetNodeId() != "host-1" {
				t.Errorf("reported %v, want the former node id and a fault with %q", got, want)
			}
			f.wantWaiting(f.use(f.data), want)
			f.wantCalls("")
		})
	}
}

func TestAPluginThatStopsAnsweringIsReported(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		<-f.Changed()
		f.on("Probe", hangs)
		pass(time.Minute)
		if got := volumespec.NodePlugin(f.description(), driver); got.GetFault() == "" || len(f.Changed()) == 0 {
			t.Errorf("reported %v with %d notifications, want a fault with one", got, len(f.Changed()))
		}
	})
}

func TestAMountedVolumeIsReportedAlsoAboveTheLimit(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.data.Volume[0], f.data.Volume[1] = 0xff, 0xff
		list := []*dispatchv1.AssignedAttachment{f.data}
		for range 2 * volumespec.MaxNodeAttachments {
			list = append(list, attached("other"))
		}
		f.assign(list...)
		f.mounted()
		f.wantReport(f.data.GetId(), volumespec.Attached, true)
		if got := len(f.description().GetClusterVolumes()); got != volumespec.MaxNodeAttachments {
			t.Errorf("reported %d volumes, want %d", got, volumespec.MaxNodeAttachments)
		}
	})
}

// wantPluginStopsAfter stops the plugin. The time may be exceeded by a second.
func (f *fixture) wantPluginStopsAfter(want time.Duration) {
	f.t.Helper()
	began := time.Now()
	f.must(f.plugin.Shutdown(f.t.Context()))
	if got := time.Since(began); got < want || got > want+time.Second {
		f.t.Errorf("the plugin stopped after %s, want %s", got, want)
	}
}

func TestAnUpdateOfTheDriverNeitherWaitsNorDisturbsItsUsers(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		user := f.mounted()
		f.wantPluginStopsAfter(0)
		f.restartPlugin()
		pass(time.Minute)
		f.wantRunning(user)
		f.wantCalls("")
	})
}

func TestOnADrainedNodeThePluginOutlastsItsMounts(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.end(f.mounted())
		f.data.State = volumespec.Detaching
		time.AfterFunc(7*time.Second, func() { f.SetAttachments([]*dispatchv1.AssignedAttachment{f.data}) })
		f.wantPluginStopsAfter(7 * time.Second)
		f.wantCalls("Unpublish Unstage")
	})
}

func TestAPluginIsKeptForAtMostAMinute(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		f.end(f.mounted())
		f.wantPluginStopsAfter(time.Minute)
	})
}

func TestAHostThatShutsDownUnmountsAfterTheUsersHaveEnded(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		user := f.mounted()
		f.StopWithHost()
		time.AfterFunc(7*time.Second, func() { f.host.Exit(user.id, exec.Exit{}) })
		f.wantPluginStopsAfter(7 * time.Second)
		f.wantReport(f.data.GetId(), volumespec.Attached, false)
	})
}

func TestANodeThatLeavesItsSwarmKeepsNoMount(t *testing.T) {
	t.Parallel()
	for calls, pluginRuns := range map[string]bool{"Unpublish Unstage": true, "": false} {
		withFixture(t, func(t *testing.T, f *fixture) {
			f.mounted()
			f.halt()
			err := csi.Leave(t.Context(), f.cfg, func(plugins []id.ID) error {
				for _, task := range f.host.Running() {
					if !pluginRuns || !slices.Contains(plugins, task) {
						f.host.Exit(task, exec.Exit{})
					}
				}
				return nil
			})
			f.wantCalls(calls)
			if (err == nil) != pluginRuns || len(f.mounts) > 0 {
				t.Errorf("plugin runs: %t; got %v and the mounts %v", pluginRuns, err, f.mounts)
			}
		})
	}
}

const createVolume = csiv1.Controller_CreateVolume_FullMethodName

func TestTheLeaderGetsTheAnswersOfAController(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		controller := f.launch(exec.Spec{}, &modelv1.ContainerSpec{CsiController: driver})
		call := &dispatchv1.CallDriverRequest{Task: controller.id.Bytes(), Driver: driver, Method: createVolume}
		call.Request, _ = proto.Marshal(&csiv1.CreateVolumeRequest{Name: "data"})
		got, err := f.CallDriver(t.Context(), call)
		var created csiv1.CreateVolumeResponse
		if f.must(errors.Join(err, proto.Unmarshal(got.GetResponse(), &created))); created.GetVolume().GetVolumeId() != "id of data" {
			t.Errorf("got %v, want the volume", got)
		}
		f.on("CreateVolume", fails(codes.ResourceExhausted, "full"))
		if got, err := f.CallDriver(t.Context(), call); codes.Code(got.GetCode()) != codes.ResourceExhausted || got.GetMessage() != "full" {
			t.Errorf("got %v, %v; want the driver's refusal", got, err)
		}
		f.host.Exit(controller.id, exec.Exit{})
		if _, err := f.CallDriver(t.Context(), call); !errdefs.IsUnavailable(err) {
			t.Errorf("without a socket: got %v, want unavailable", err)
		}
	})
}

func TestOnlyADeclaredControllerGetsCallsOfTheLeader(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, f *fixture) {
		controller := f.launch(exec.Spec{}, &modelv1.ContainerSpec{CsiController: driver}).id.Bytes()
		for name, call := range map[string]*dispatchv1.CallDriverRequest{
			"a node plugin":   {Task: f.plugin.id.Bytes(), Driver: driver, Method: createVolume},
			"no driver":       {Task: f.plugin.id.Bytes(), Method: createVolume},
			"another driver":  {Task: controller, Driver: "other", Method: createVolume},
			"no task":         {Driver: driver, Method: createVolume},
			"a node's method": {Task: controller, Driver: driver, Method: csiv1.Node_NodePublishVolume_FullMethodName},
		} {
			if _, err := f.CallDriver(t.Context(), call); err == nil {
				t.Errorf("%s: the call is not refused", name)
			}
		}
		f.wantCalls("")
	})
}
