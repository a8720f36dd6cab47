package request

import (
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// completedSettings are the parts of requests that their handlers complete and normalize. The handlers then pass the result to
// CheckLevel, because only the stored form must fit the level.
var completedSettings = []proto.Message{&modelv1.ClusterSpec{}, &modelv1.ServiceSpec{}, &modelv1.TaskTemplate{}}

// CheckLevel returns an error if m has a setting that needs a higher feature level than the swarm has. It does not search
// messages that have the type of a message in skip.
func CheckLevel(snap *store.Snapshot, m proto.Message, skip ...proto.Message) error {
	if need, has := featurelevel.Highest(m, skip...), snap.FeatureLevel(); has < need.Level {
		return rpc.RefuseLevel(need.Title+" needs", need.Level, has)
	}
	return nil
}
