package volumes_test

import (
	"fmt"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestASecondReplicaOfAPinnedVolumeNeedsAWayOut(t *testing.T) {
	t.Parallel()
	for way, want := range map[string]string{"data-{{.Task.Slot}}": "12", "data,pin=false": "12", "data,sharing=all": "11"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
				w.deploy(service("db", 1, "data"))
				w.WantRefusal(w.Update("db", scaleTo(2)), errdefs.IsFailedPrecondition, "2 tasks would write to the pinned volume data", way[5:])
				w.edit("db", func(req *controlv1.UpdateServiceRequest) { remount(way)(req); scaleTo(2)(req) })
				w.wantPlaces("db", want)
			})
		})
	}
}

func TestOnlyTheSameProgramIsASecondWriter(t *testing.T) {
	t.Parallel()
	type request = *controlv1.CreateServiceRequest
	for name, tt := range map[string]struct {
		change  func(request)
		refused bool
	}{
		"a renamed service":  {func(request) {}, true},
		"another tag":        {func(r request) { r.Template.Container.Image = "docker.io/library/postgres:18" }, true},
		"other variables":    {func(r request) { r.Template.Container.Env = []string{"A=b"} }, true},
		"the whole volume":   {func(r request) { r.Template.Container.Mounts[0].VolumeSubpath = "" }, true},
		"a global service":   {func(r request) { r.Spec.Mode = service("", 1, "global").GetSpec().GetMode() }, true},
		"another image":      {func(r request) { r.Template.Container.Image = "pgbackrest" }, false},
		"another entrypoint": {func(r request) { r.Template.Container.Command = []string{"/cron.sh"} }, false},
		"another command":    {func(r request) { r.Template.Container.Args = []string{"vacuum"} }, false},
		"another target":     {func(r request) { r.Template.Container.Mounts[0].Target = "/from" }, false},
		"other files":        {func(r request) { r.Template.Container.Mounts[0].VolumeSubpath = "pg2" }, false},
		"a reader":           {func(r request) { r.Template.Container.Mounts[0].ReadOnly = true }, false},
		"no replicas":        {func(r request) { r.Spec.GetReplicated().Replicas = 0 }, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
				first, second := service("db", 1, "data,subpath=pg"), service("db2", 1, "data,subpath=pg")
				first.Template.Container.Image, second.Template.Container.Image = "postgres:17", "postgres:17"
				w.deploy(first)
				tt.change(second)
				if err := w.try(second); tt.refused {
					w.WantRefusal(err, errdefs.IsFailedPrecondition, "service db writes to the pinned volume data with the same program", "ctl service rm db")
				} else if err != nil {
					w.Error(err)
				}
			})
		})
	}
}

func TestNoProgramBecomesAWriterBesideAServiceThatHasLeftTheStack(t *testing.T) {
	t.Parallel()
	for _, level := range []uint32{featurelevel.Floor, featurelevel.Seventh} {
		inDiskWorld(t, level, func(w *diskWorld) {
			w.deploy(service("mysql", 1, "data"), service("cron", 1, "data"))
			left, renamed := &controlv1.StackContext{LeftServices: []string{"mysql"}}, service("mariadb", 1, "data")
			renamed.Stack = left
			w.WantRefusal(w.try(renamed), errdefs.IsFailedPrecondition, "service mysql has left the stack files, and still writes to volume data", "--prune")
			w.edit("cron", func(req *controlv1.UpdateServiceRequest) { force(req); req.Stack = left })
			w.remove("mysql")
			w.Create(renamed)
		})
	}
}

func TestARollbackDoesNotAddASecondWriter(t *testing.T) {
	t.Parallel()
	inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
		w.deploy(service("db", 1, "data"))
		if err := w.Update("db", remount("other")); err != nil {
			w.Fatal(err)
		}
		w.WantRefusal(w.try(service("db2", 1, "data")), errdefs.IsFailedPrecondition, "service db writes", "") // until its update has ended
		w.run()
		w.deploy(service("db2", 1, "data"))
		w.WantRefusal(w.Update("db", func(req *controlv1.UpdateServiceRequest) { req.Rollback = true }), errdefs.IsFailedPrecondition, "service db2 writes", "")
	})
}

func TestAServiceThatHasSeveralWritersKeepsThem(t *testing.T) {
	t.Parallel()
	inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
		w.PutService(service("app", 2, "data,pin=true"))
		w.Settle(nil)
		for _, change := range []func(*controlv1.UpdateServiceRequest){force, remount("data"), scaleTo(2)} {
			if err := w.Update("app", change); err != nil {
				w.Error(err)
			}
		}
		w.WantRefusal(w.Update("app", scaleTo(3)), errdefs.IsFailedPrecondition, "3 tasks would write", "sharing=all")
	})
}

func TestStartFirstStopsTheWriterOfAVolumeFirst(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		settings []string
		overlaps bool
	}{
		{[]string{"data"}, false}, {[]string{"data" + bind}, false}, {[]string{"data", "global"}, false}, {[]string{"data", "port"}, false},
		{[]string{"data,sharing=all"}, true}, {[]string{"data,pin=false"}, true}, {[]string{"data,ro"}, true},
	} {
		t.Run(fmt.Sprint(tt.settings), func(t *testing.T) {
			t.Parallel()
			inDiskWorld(t, featurelevel.Seventh, func(w *diskWorld) {
				w.deploy(service("db", 1, append(tt.settings, "start-first")...))
				starts, overlaps := 0, false
				w.onStart = func(t *store.Task, _ string) {
					starts++
					for other := range w.Snapshot().TasksByNode(t.Node) {
						overlaps = overlaps || other.Observed == taskstate.Running
					}
				}
				if w.edit("db", force); starts == 0 || overlaps != tt.overlaps {
					w.Errorf("%d tasks have started, beside the old one: %t, want %t", starts, overlaps, tt.overlaps)
				}
			})
		})
	}
}
