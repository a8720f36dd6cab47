package teams_test

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/control/swarmtest"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	dispatchv1 "github.com/skep-project/skep/proto/skep/dispatch/v1"
	localv1 "github.com/skep-project/skep/proto/skep/local/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// twoTeams returns the state with the scope of shop, and the service and task of each team.
func (w *world) twoTeams() (shop *store.Snapshot, own, foreign *store.Task) {
	w.populate("shop")
	w.populate("bank")
	shop = w.Snapshot().ForTeams([]string{"shop"})
	return shop, slices.Collect(shop.Tasks())[0], slices.Collect(w.Snapshot().ForTeams([]string{"bank"}).Tasks())[0]
}

func TestEachKindOfRequestToANodeIsClosedOrLimitedToTheTeam(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		shop, own, foreign := w.twoTeams()
		requests := func(t *store.Task, name string) map[string]proto.Message {
			return map[string]proto.Message{
				"EXEC": &controlv1.ExecStart{Ref: t.ID.String()}, "COPY_FROM": &controlv1.CopyFromRequest{Ref: t.ID.String()}, "COPY_TO": &controlv1.CopyToStart{Ref: t.ID.String()},
				"PROCESSES": &controlv1.ListProcessesRequest{Ref: t.ID.String()}, "STATS": &controlv1.NodeStatsRequest{Tasks: [][]byte{t.ID.Bytes()}},
				"FORWARD":       &controlv1.ForwardStart{Ref: t.ID.String()},
				"READ_LOGS":     &localv1.ReadLogsRequest{Tasks: []*localv1.LogPosition{{Task: t.ID.Bytes()}}},
				"CREATE_VOLUME": &dispatchv1.CreateVolumeRequest{Name: name}, "REMOVE_VOLUME": &dispatchv1.RemoveVolumeRequest{Name: name},
				"RENAME_VOLUME": &dispatchv1.RenameVolumeRequest{Name: "shop_db", Source: name, KeepAs: "shop_old"},
				"SEND_VOLUME":   &dispatchv1.SendVolumeRequest{Name: name}, "RECEIVE_VOLUME": &dispatchv1.ReceiveVolumeRequest{Volume: &modelv1.NodeVolume{Name: name}},
			}
		}
		scope := teams.NodeScope{Snapshot: shop}
		for kind := range dispatchv1.StreamKind(100) { // also those of later versions
			name := strings.TrimPrefix(kind.String(), "STREAM_KIND_")
			filtered, req := name == "LIST_VOLUMES" || name == "LIST_PULLS", requests(own, "shop_data")[name]
			if err := scope.Check(kind, cmp.Or(req, requests(own, "")["EXEC"])); (err == nil) != (req != nil || filtered) {
				w.Errorf("%s for the team's own object: got %v", name, err)
			}
			if err := scope.Check(kind, requests(foreign, "bank_data")[name]); (err == nil) != filtered {
				w.Errorf("%s for an object of another team: got %v", name, err)
			}
		}
		pulls := &dispatchv1.ListPullsResponse{Pulls: []*dispatchv1.Pull{{Image: w.View("bank_web").GetTemplate().GetContainer().GetImage()}}, Retries: []*dispatchv1.Retry{{Task: foreign.ID.Bytes()}}}
		list := &dispatchv1.ListVolumesResponse{Volumes: []*modelv1.NodeVolume{{Name: "bank_data"}, {Name: "shop_data", Tasks: [][]byte{own.ID.Bytes(), foreign.ID.Bytes()}}}}
		scope.Filter(pulls)
		if scope.Filter(list); proto.Size(pulls) > 0 || len(list.GetVolumes()) != 1 || len(list.GetVolumes()[0].GetTasks()) != 1 {
			w.Errorf("got %v and %v, want only the team's volume with its own task", pulls, list)
		}
	})
}

func TestATransactionOfATeamWritesNothingElse(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		shop, own, foreign := w.twoTeams()
		team := shop.TeamByName("shop")
		for what, write := range map[string]func(*store.Tx) error{
			"takes a service": func(tx *store.Tx) error {
				return tx.PutService(&modelv1.Service{Id: foreign.Service.Bytes(), Spec: &modelv1.ServiceSpec{Name: "shop_x"}})
			},
			"a foreign name": func(tx *store.Tx) error {
				return tx.PutService(&modelv1.Service{Id: id.New().Bytes(), Spec: &modelv1.ServiceSpec{Name: "web"}})
			},
			"a foreign revision": func(tx *store.Tx) error {
				return tx.PutRevision(&modelv1.Revision{Service: foreign.Service.Bytes(), Number: 9})
			},
			"a foreign claim": func(tx *store.Tx) error { return tx.Release(store.ClaimServiceName, "bank_web", foreign.Service) },
			"a foreign volume": func(tx *store.Tx) error {
				return tx.Delete(store.KindVolume, w.Snapshot().VolumeByName("bank_idle").GetId())
			},
			"a shared network": func(tx *store.Tx) error { return tx.PutNetwork(tx.NetworkByName("front")) },
			"another stack":    func(tx *store.Tx) error { return tx.Claim(store.ClaimTeamStack, "web", swarmtest.ID(team.GetId())) },
			"its own rules": func(tx *store.Tx) error {
				return tx.PutTeam(&modelv1.Team{Meta: team.GetMeta(), Id: team.GetId(), Spec: team.GetSpec()})
			},
			"ends its own team": func(tx *store.Tx) error { return tx.Delete(store.KindTeam, team.GetId()) },
			"a node":            func(tx *store.Tx) error { return tx.PutNode(tx.Node(own.Node)) },
			"the cluster":       func(tx *store.Tx) error { return tx.PutCluster(tx.Cluster()) },
			"a user":            func(tx *store.Tx) error { return tx.PutUser(&modelv1.User{Id: id.New().Bytes(), Name: "shop"}) },
		} {
			if _, err := w.DB.ForTeams([]string{"shop"}).Update(w.Ctx(), nil, write); !errdefs.IsPermissionDenied(err) {
				w.Errorf("%s: got %v, want a refusal", what, err)
			}
		}
	})
}

// publicMethods are the methods of a Snapshot whose results may depend on other teams.
var publicMethods = strings.Fields(`Whole Try ForTeams Index LogTime Now Encode Hash Counts Answered
	Node Nodes NodeByNumber NodesByNumber NodesWithNextKey`)

// TestEachMethodOfASnapshotHidesOthers calls the methods with the names and ids of bank, before and after its creation.
func TestEachMethodOfASnapshotHidesOthers(t *testing.T) {
	t.Parallel()
	inWorld(t, func(w *world) {
		w.populate("shop")
		alone := w.Snapshot().ForTeams([]string{"shop"})
		w.populate("bank")
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutUser{PutUser: &modelv1.User{Id: id.New().Bytes(), Name: "bank"}}})
		beside, bank := w.Snapshot().ForTeams([]string{"shop"}), w.Snapshot().ForTeams([]string{"bank"})
		task := slices.Collect(bank.Tasks())[0]
		pool := []any{
			task, task.Node, swarmtest.Num(2), bank.Node(task.Node), swarmtest.ID(bank.NetworkByName("front").GetId()), uint64(1), store.KindService, store.KindTask,
			modelv1.FileKind_FILE_KIND_SECRET, store.ClaimServiceName, "", &modelv1.PublishedPort{}, &modelv1.Login{},
			&modelv1.Service{OneOff: &modelv1.OneOff{SourceName: "bank_web"}},
			&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Health: &modelv1.HealthCheck{Probe: &modelv1.HealthProbe{Port: 80}}}},
		}
		for _, v := range foreignValues(bank) {
			if pool = append(pool, v.Interface()); reflect.TypeOf(v.Interface()) == reflect.TypeFor[[]byte]() {
				pool = append(pool, swarmtest.ID(v.Bytes()))
			}
		}
		for m := range reflect.TypeFor[*store.Snapshot]().Methods() {
			if slices.Contains(publicMethods, m.Name) {
				continue
			}
			got, want := results(m.Func, []reflect.Value{reflect.ValueOf(beside)}, pool), results(m.Func, []reflect.Value{reflect.ValueOf(alone)}, pool)
			if len(got) == 0 || !slices.Equal(got, want) {
				w.Errorf("%s: got %.300q beside another team, and %.300q without it", m.Name, got, want)
			}
		}
		if text := beside.Cluster().String(); strings.Contains(text, "secret") {
			w.Errorf("the cluster has a key or a token: %s", text)
		}
	})
}

// results calls fn with all combinations of further arguments from the pool.
func results(fn reflect.Value, args []reflect.Value, pool []any) (texts []string) {
	if len(args) < fn.Type().NumIn() {
		for _, v := range pool {
			if reflect.TypeOf(v) == fn.Type().In(len(args)) {
				texts = append(texts, results(fn, append(slices.Clone(args), reflect.ValueOf(v)), pool)...)
			}
		}
		return texts
	}
	for _, v := range fn.Call(args) {
		values := []reflect.Value{v}
		if v.Kind() == reflect.Func {
			values = slices.Collect(v.Seq())
		}
		texts = append(texts, strconv.Itoa(len(values)))
		for _, v := range values {
			texts = append(texts, fmt.Sprint(v.Interface()))
		}
	}
	return texts
}
