package store

import (
	"bytes"
	"os"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/taskstate"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A levelProbe applies entries at a feature level, and reports whether they show the behaviour of one condition.
type levelProbe func(t *testing.T, level uint32) bool

// formerLevels has a row for each condition in former_levels.go.
var formerLevels = []struct {
	name      string
	condition *levelCondition
	level     uint32
	shows     levelProbe
}{
	{"keepsRecentResults", &keepsRecentResults, 2, func(t *testing.T, level uint32) bool {
		s := smallAt(t, level)
		var txs []*logv1.Transaction
		for n := range uint64(maxAnswered + 1) {
			txs = append(txs, &logv1.Transaction{Request: &logv1.Request{Caller: "c", Id: num(n + 1).Bytes()}, Units: []*logv1.Unit{{}}})
		}
		s.ApplyProto(s.Snapshot().Index()+1, s.Snapshot().LogTime().UnixNano(), txs)
		return s.Snapshot().state.answered.len() > maxAnswered
	}},
	{"refusesTakenSlots", &refusesTakenSlots, 2, func(t *testing.T, level uint32) bool {
		s := smallAt(t, level)
		if err := place(s, task1, 1, node1, data1, "db"); err != nil {
			t.Fatal(err)
		}
		return place(s, task2, 1, node1, data1, "") != nil
	}},
	{"recordsFormerLeases", &recordsFormerLeases, 2, func(t *testing.T, level uint32) bool {
		s := New()
		must(t, s, opPutCluster(&modelv1.Cluster{FeatureLevel: level, Spec: &modelv1.ClusterSpec{Lease: int64(time.Hour)}}))
		must(t, s, opPutCluster(&modelv1.Cluster{FeatureLevel: level}))
		return s.Snapshot().Cluster().GetLongestLease() > 0
	}},
	{"dropsDuplicateKeys", &dropsDuplicateKeys, 2, func(t *testing.T, level uint32) bool {
		s := withKeys(t, level)
		must(t, s, opKeys(node2, "a", "b"))
		return keysOf(s, node2) != "a,b"
	}},
	{"writesSecondFormat", &writesSecondFormat, 2, func(t *testing.T, level uint32) bool {
		var b bytes.Buffer
		if err := smallAt(t, level).Snapshot().Encode(&b); err != nil {
			t.Fatal(err)
		}
		first := &logv1.Record{}
		if err := protodelim.UnmarshalFrom(&b, first); err != nil {
			t.Fatal(err)
		}
		return first.GetHeader().GetFormat() == secondSnapshotFormat
	}},
	{"recordsRuns", &recordsRuns, 4, func(t *testing.T, level uint32) bool {
		s := smallAt(t, level)
		must(t, s, opTask(task1, web, node1, 1), opReport(task1, node1, &modelv1.TaskStatus{State: taskstate.Running}))
		return s.Snapshot().Task(task1).RanAt != 0
	}},
	{"storesClusterVolumes", &storesClusterVolumes, 5, func(t *testing.T, level uint32) bool {
		return step(diskStore(t, level), opDisk()) == nil
	}},

	{"recordsHistoryStart", &recordsHistoryStart, 2, func(t *testing.T, level uint32) bool {
		return restoredAt(t, level).Snapshot().Cluster().GetHistoryIndex() > 0
	}},
	{"readsFirstVolumeList", &readsFirstVolumeList, 2, func(t *testing.T, level uint32) bool {
		s := smallAt(t, level)
		must(t, s, opVolume(data1, "db", node1), opSeen(node1, &modelv1.NodeStatus{State: modelv1.NodeState_NODE_STATE_DOWN}, nil))
		must(t, s, opLists(node2, map[string]id.ID{"db": data1}))
		return id.Of(s.Snapshot().Volume(data1).GetNode()) == node2
	}},
	{"findsNewerPins", &findsNewerPins, 3, func(t *testing.T, level uint32) bool {
		s := restoredAt(t, level)
		must(t, s, opLists(node2, map[string]id.ID{"db": data2}))
		return len(s.Snapshot().Volume(data1).GetAlsoOn()) > 0
	}},
	{"findsDataOnNewNodes", &findsDataOnNewNodes, 5, func(t *testing.T, level uint32) bool {
		s, joined := restoredAt(t, level), num(21)
		must(t, s, opNode(joined), opLists(joined, map[string]id.ID{"db": data2}))
		return len(s.Snapshot().Volume(data1).GetAlsoOn()) > 0
	}},
	{"correctsReplacedVolumes", &correctsReplacedVolumes, 5, func(t *testing.T, level uint32) bool {
		s := restoredAt(t, level)
		must(t, s, opLists(node1, map[string]id.ID{"db": data2}))
		return id.Of(s.Snapshot().VolumeByName("db").GetId()) == data2
	}},

	{"auditsFeatureLevel", &auditsFeatureLevel, 2, func(_ *testing.T, level uint32) bool {
		var text changeText
		text.cluster(&modelv1.Cluster{}, &modelv1.Cluster{FeatureLevel: level})
		return len(text) > 0
	}},
	{"auditsEncryption", &auditsEncryption, 2, audits("data path encryption off",
		&modelv1.ClusterSpec{Networks: &modelv1.NetworkSettings{Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF}})},
	{"auditsDefaultNetwork", &auditsDefaultNetwork, 2, audits("default network isolated",
		&modelv1.ClusterSpec{Networks: &modelv1.NetworkSettings{DefaultNetwork: modelv1.DefaultNetwork_DEFAULT_NETWORK_ISOLATED}})},
	{"auditsContainerDefaults", &auditsContainerDefaults, 3, audits("container defaults 2", &modelv1.ClusterSpec{ContainerDefaults: 2})},
	{"auditsBackups", &auditsBackups, 3, audits("backups every 1h0m0s", &modelv1.ClusterSpec{Backup: &modelv1.BackupSchedule{Every: int64(time.Hour)}})},
	{"auditsDefaultUserns", &auditsDefaultUserns, 4, audits("default userns private", &modelv1.ClusterSpec{DefaultUserns: modelv1.Userns_USERNS_PRIVATE})},
	{"auditsRootRotation", &auditsRootRotation, 4, audits("root rotation every 1h0m0s", &modelv1.ClusterSpec{RootRotation: int64(time.Hour)})},
	{"auditsSpareImages", &auditsSpareImages, 6, audits("spare images on", &modelv1.ClusterSpec{SpareImages: proto.Bool(true)})},
}

// smallAt returns the store of small at a feature level.
func smallAt(t *testing.T, level uint32) *Store {
	s := small(t)
	must(t, s, opHistory(level, "one"))
	return s
}

// restoredAt returns a store that was restored from a backup in which node1 had the volume db, and node2 had no volume.
func restoredAt(t *testing.T, level uint32) *Store {
	s := smallAt(t, level)
	must(t, s, opVolume(data1, "db", node1), opLists(node1, map[string]id.ID{"db": data1}), opLists(node2, nil))
	must(t, s, opHistory(level, "two"))
	return s
}

// audits returns a probe that changes the default settings to spec, and looks for want in the text for the audit trail.
func audits(want string, spec *modelv1.ClusterSpec) levelProbe {
	return func(_ *testing.T, level uint32) bool {
		var text changeText
		text.cluster(&modelv1.Cluster{FeatureLevel: level}, &modelv1.Cluster{FeatureLevel: level, Spec: spec})
		return slices.Contains(text, want)
	}
}

func TestEachBehaviourOfApplyBeginsAtItsLevel(t *testing.T) {
	t.Parallel()
	for _, tt := range formerLevels {
		t.Run(tt.name, func(t *testing.T) {
			if before, at := tt.shows(t, tt.level-1), tt.shows(t, tt.level); before || !at {
				t.Errorf("the behaviour shows at level %d: %v, and at level %d: %v; want false and true", tt.level-1, before, tt.level, at)
			}
		})
	}
}

// TestAnInvertedLevelConditionIsNoticed shows that each row of formerLevels depends on its own condition. It replaces
// the conditions, so it must not run in parallel.
func TestAnInvertedLevelConditionIsNoticed(t *testing.T) {
	for _, tt := range formerLevels {
		t.Run(tt.name, func(t *testing.T) {
			original := *tt.condition
			defer func() { *tt.condition = original }()
			*tt.condition = func(c *modelv1.Cluster) bool { return !original(c) }
			if before, at := tt.shows(t, tt.level-1), tt.shows(t, tt.level); !before || at {
				t.Errorf("inverted, the behaviour shows at level %d: %v, and at level %d: %v; want true and false", tt.level-1, before, tt.level, at)
			}
		})
	}
}

func TestEachLevelConditionHasAProbe(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("former_levels.go")
	if err != nil {
		t.Fatal(err)
	}
	probed := map[*levelCondition]bool{}
	for _, tt := range formerLevels {
		probed[tt.condition] = true
	}
	if want := bytes.Count(source, []byte("= since(")); len(probed) != want {
		t.Errorf("formerLevels has rows for %d conditions, want %d", len(probed), want)
	}
}
