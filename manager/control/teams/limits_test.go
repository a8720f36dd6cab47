package teams_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestConcurrentChangesCannotPassALimitTogether(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", "limits {tasks: 10}"))
	w.must(w.service(w.Server, "shop_first", replicas(0))) // it creates the network, on which the others would conflict
	w.beforeNextCommit(func() { w.must(w.service(w.Server, "shop_a", replicas(6))) })
	_, err := w.service(w.as("shop"), "shop_b", replicas(6))
	w.WantRefusal(err, errdefs.IsPermissionDenied, "more tasks than 10 (it would have 12)", "--limit-tasks 12")
}

func TestEachLimitRefusesOnlyGrowth(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ limit, settings, want string }{
		{"tasks: 1", "spec {global {}}", "more tasks than 1 (it would have 4)"},
		{"tasks: 1", "spec {replicated_job {completions: 3}}", "(it would have 6)"},
		{"memory_bytes: 1", "", "more memory than 1B (it would have 1GiB)"},
		{"nano_cpus: 0", "template {reservations {nano_cpus: 500000000}}", "more reserved CPUs than 0 (it would have 1)"},
		{"objects: 0", "", "more objects than 0"},
		{"ports: 0", "template {host_ports {target: 80}}", "more published ports than 0"},
	} {
		w := newWorld(t)
		w.must(w.team("shop", ""))
		w.must(w.service(w.as("shop"), "shop_a", tt.settings))
		w.must(w.updateTeam("shop", "limits {"+tt.limit+"}"))
		_, err := w.service(w.as("shop"), "shop_b", tt.settings)
		w.WantRefusal(err, errdefs.IsPermissionDenied, tt.want, "--limit-")
		w.must(nil, w.Update("shop_a", func(r *controlv1.UpdateServiceRequest) { r.Template.Force++ }))
	}
}

func TestATeamAtItsLimitsStillRotatesASecret(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", "limits {file_bytes: 3 objects: 1}"))
	_, err := w.secret(w.as("shop"), "shop_key", 4)
	w.WantRefusal(err, errdefs.IsPermissionDenied, "more data of secrets and configs than 3B", "--limit-files 4B")
	w.must(w.secret(w.as("shop"), "shop_key", 3))
	_, err = w.as("shop").RotateSecret(w.Ctx(), parse(t, &controlv1.RotateSecretRequest{}, `ref: "shop_key" data: "four"`))
	w.WantRefusal(err, errdefs.IsPermissionDenied, "than twice 3B", "")
	w.must(w.as("shop").RotateSecret(w.Ctx(), parse(t, &controlv1.RotateSecretRequest{}, `ref: "shop_key" data: "new"`)))
}

func TestAnUpdateThatCanFailCountsWithTheLimitsOfItsRollback(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", ""))
	w.must(w.service(w.Server, "shop_web", "template {limits {memory_bytes: 17179869184}}"))
	err := w.Update("shop_web", func(r *controlv1.UpdateServiceRequest) {
		r.Spec.GetReplicated().Replicas, r.Template.Limits.MemoryBytes = 16, 1<<30
	})
	w.WantRefusal(err, errdefs.IsPermissionDenied, "(it would have 256GiB)", "")
}

func TestRotationsKeepAtMostTwiceTheLimitForRollbacks(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.must(w.team("shop", "limits {file_bytes: 3}"))
		w.must(w.secret(w.as("shop"), "shop_key", 3))
		w.must(w.service(w.as("shop"), "shop_web", `template {secrets {name: "shop_key"}}`))
		rotate := func() (any, error) {
			for range 3 {
				w.run()
				w.must(nil, control.RotateSecrets(w.Ctx(), w.DB, slog.New(slog.DiscardHandler)))
			}
			return w.as("shop").RotateSecret(w.Ctx(), parse(w.T, &controlv1.RotateSecretRequest{}, `ref: "shop_key" data: "new"`))
		}
		w.must(rotate())
		_, err := rotate()
		w.WantRefusal(err, errdefs.IsPermissionDenied, "than twice 3B (it would have 9B", "--limit-files 5B")
	})
}

func TestTheHostPortsOfThePreviousRevisionCount(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.must(w.team("shop", "limits {ports: 1}"))
		w.must(w.service(w.as("shop"), "shop_a", "template {host_ports {published: 30000 target: 80}}"))
		w.must(nil, w.Update("shop_a", func(r *controlv1.UpdateServiceRequest) { r.Template.HostPorts = nil }))
		w.run()
		_, err := w.service(w.as("shop"), "shop_b", "template {host_ports {published: 30001 target: 80}}")
		w.WantRefusal(err, errdefs.IsPermissionDenied, "more published ports than 1 (it would have 2)", "")
	})
}

func TestAJobCountsWithItsRunningTasksAfterItsConcurrencyIsLowered(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.must(w.team("shop", "limits {tasks: 4}"))
		w.must(w.service(w.as("shop"), "shop_a", "spec {replicated_job {completions: 4}}"))
		w.run()
		w.must(nil, w.Update("shop_a", func(r *controlv1.UpdateServiceRequest) { r.Spec.GetReplicatedJob().MaxConcurrent = 1 }))
		_, err := w.service(w.as("shop"), "shop_b", replicas(3))
		w.WantRefusal(err, errdefs.IsPermissionDenied, "more tasks than 4 (it would have 7)", "")
	})
}

func TestASlotThatWaitsForItsRestartCountsWithItsRevision(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.must(w.team("shop", ""))
		w.must(w.service(w.as("shop"), "shop_web", "spec {restart {delay: 3600000000000}}"))
		w.run()
		setMemory := func(bytes int64) {
			w.must(nil, w.Update("shop_web", func(r *controlv1.UpdateServiceRequest) { r.Template.Limits.MemoryBytes = bytes }))
		}
		setMemory(16 << 30)
		w.Settle(nil)
		w.Settle(swarmtest.Ends(taskstate.Failed, "exit 1")) // before the end of its monitor, so the update pauses
		setMemory(4 << 20)
		_, err := w.service(w.as("shop"), "shop_b", "")
		w.WantRefusal(err, errdefs.IsPermissionDenied, "more memory than 16GiB", "")
	})
}

func TestVolumesCountFromTheRequestThatNamesThem(t *testing.T) {
	t.Parallel()
	const pinned = `template {container {mounts {type: MOUNT_TYPE_VOLUME source: "%s{{.Task.Slot}}" target: "/data" volume_options {key: "pin" value: "true"}}}} `
	inWorld(t, func(w *world) {
		w.must(w.team("shop", "limits {objects: 4}"))
		w.must(w.service(w.as("shop"), "shop_a", fmt.Sprintf(pinned, "shop_a")+replicas(2)))
		for range 2 { // before and after the tasks have pinned them
			_, err := w.service(w.as("shop"), "shop_b", fmt.Sprintf(pinned, "shop_b"))
			w.WantRefusal(err, errdefs.IsPermissionDenied, "more objects than 4 (it would have 5)", "")
			w.run()
		}
		err := w.Update("shop_a", func(r *controlv1.UpdateServiceRequest) {
			r.Template.Container.Mounts[0].Source = "shop_c{{.Task.Slot}}"
		})
		w.WantRefusal(err, errdefs.IsPermissionDenied, "(it would have 5)", "")
		_, err = w.service(w.as("shop"), "shop_job", fmt.Sprintf(pinned, "shop_job")+"spec {replicated_job {completions: 100000 max_concurrent: 1}}")
		w.WantRefusal(err, errdefs.IsPermissionDenied, "more than 10000 completions of a job; more objects than 4 (it would have 100006)", "")
	})
}

func TestVolumesCountWithTheirRealNames(t *testing.T) {
	t.Parallel()
	const mount = `mounts {type: MOUNT_TYPE_VOLUME source: %q target: "/%d" volume_options {key: "pin" value: "true"}} `
	w := newWorld(t)
	w.must(w.team("shop", "limits {objects: 5}"))
	const branching = "shop_v{{if lt (len .Task.Slot) 9}}%d_{{.Task.Slot}}{{end}}"
	_, err := w.service(w.as("shop"), "shop_a", "template {container {"+fmt.Sprintf(mount+mount, fmt.Sprintf(branching, 1), 1, fmt.Sprintf(branching, 2), 2)+"}}"+replicas(3))
	w.WantRefusal(err, errdefs.IsPermissionDenied, "more objects than 5 (it would have 7)", "")
	for _, name := range []string{"shop_v1", "shop_v01", "shop_v02"} {
		w.must(w.as("shop").CreateVolume(w.Ctx(), parse(t, &controlv1.CreateVolumeRequest{}, fmt.Sprintf(`name: %q node: "dev02" options {key: "pin" value: "true"}`, name))))
	}
	_, err = w.service(w.as("shop"), "shop_a", "template {container {"+fmt.Sprintf(mount, "shop_v{{.Task.Slot}}", 1)+"}}"+replicas(3))
	w.WantRefusal(err, errdefs.IsPermissionDenied, "more objects than 5 (it would have 6)", "")
}

func TestTheHostPortsOfAFailedUpdateCountUntilTheNextChange(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.must(w.team("shop", "limits {ports: 1}"))
		w.must(w.service(w.as("shop"), "shop_a", "spec {update {parallelism: 1 failure_action: FAILURE_ACTION_ROLLBACK monitor: 5000000000}}"))
		w.run()
		w.must(nil, w.Update("shop_a", func(r *controlv1.UpdateServiceRequest) {
			r.Template.HostPorts = []*modelv1.PublishedPort{{Published: 30000, Target: 80}}
		}))
		w.RunFor(time.Minute, func(t *store.Task) string { return map[uint64]string{2: "exit 1"}[t.Revision] })
		_, err := w.service(w.as("shop"), "shop_b", "spec {ports {target: 80}}")
		w.WantRefusal(err, errdefs.IsPermissionDenied, "more published ports than 1", "")
		w.must(nil, w.Update("shop_a", func(*controlv1.UpdateServiceRequest) {}))
		w.must(w.service(w.as("shop"), "shop_b", "spec {ports {target: 80}}"))
	})
}

func TestRemovedObjectsCountUntilTheirTasksHaveEnded(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.must(w.team("shop", "limits {objects: 2}"))
		s := w.as("shop")
		w.must(s.CreateNetwork(w.Ctx(), parse(w.T, &controlv1.CreateNetworkRequest{}, `spec {name: "shop_back"}`)))
		w.must(w.service(s, "shop_a", `networks {ref: "shop_back"}`))
		w.run()
		w.must(s.RemoveService(w.Ctx(), parse(w.T, &controlv1.RemoveServiceRequest{}, `ref: "shop_a"`)))
		w.must(s.RemoveNetwork(w.Ctx(), parse(w.T, &controlv1.RemoveNetworkRequest{}, `ref: "shop_back"`)))
		_, err := w.secret(s, "shop_key", 1)
		w.WantRefusal(err, errdefs.IsPermissionDenied, "more objects than 2 (it would have 3, with 2 that only stopping or lost tasks", "")
		w.run()
		w.must(w.secret(s, "shop_key", 1))
	})
}

func TestNewTasksWaitWhileTheStoppingOnesExceedTheLimits(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{replicas(2), "spec {global {}}", "spec {replicated_job {completions: 2}}"} {
		inWorld(t, func(w *world) {
			w.must(w.team("shop", "limits {tasks: 2}"))
			w.IgnoresStops = true
			for i := range 5 {
				if i > 0 {
					w.must(w.RemoveService(w.Ctx(), parse(w.T, &controlv1.RemoveServiceRequest{}, `ref: "shop_web"`)))
					w.Settle(nil)
				}
				w.must(w.service(w.as("shop"), "shop_web", mode))
				w.Settle(nil)
			}
			running := 0
			for t := range w.Snapshot().Tasks() {
				if t.Observed == taskstate.Running {
					running++
				}
			}
			if running != 4 {
				w.Errorf("%s: %d containers run, want those of the first two services", mode, running)
			}
			if answer := w.FormatAnswer("shop_web"); !strings.Contains(answer, "they alone exceed its limit for tasks") {
				w.Errorf("%s: explain says %q", mode, answer)
			}
			w.IgnoresStops = false
			if w.run(); len(w.nodesOf("shop_web")) != 2 {
				w.Errorf("%s: after the others have stopped, the service runs on %v, want two tasks", mode, w.nodesOf("shop_web"))
			}
		})
	}
}

func TestADryRunNamesTheBrokenRulesOfAllObjectsAndTheLimitsThatTheyNeedTogether(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.must(w.team("shop", ""))
	const service = `changes {create_service {spec {name: "shop_%s" replicated {replicas: 20}} template {container {image: "nginx" %s}} networks {ref: "shop_back"}}}`
	resp, err := w.as("shop").TryChanges(w.Ctx(), parse(t, &controlv1.TryChangesRequest{},
		`changes {create_network {spec {name: "shop_back" subnets: "192.168.7.0/24"}}}`+fmt.Sprintf(service, "a", `cap_add: "NET_ADMIN"`)+fmt.Sprintf(service, "b", "")+fmt.Sprintf(service, "c", "")))
	w.must(resp, err)
	for i, want := range []string{"an admin cannot allow", "--allow cap=NET_ADMIN", "--limit-memory 30GiB", "--limit-memory 30GiB"} {
		if all := resp.GetRefusals(); len(all) != 4 || !strings.Contains(all[i].GetHint(), want) {
			t.Fatalf("got %v, want four refusals, and %q in number %d", all, want, i)
		}
	}
}
